import { createReadStream } from "node:fs";
import { buffer } from "node:stream/consumers";
import { decodeText, TEXT_ENCODINGS } from "../base/text.js";
import { userPath } from "../node/storage/user-path.js";
import { CliError, EXIT, orUsageError, shortMessageOf } from "./terminal.js";

/** Far more than any list of tokens or certificates needs. */
const MAX_BYTES = 16 << 20;

/**
 * Reads the text file or the pipe that `option` names.
 * @throws {CliError} with exit code 2.
 */
export async function readTextFile(option: string, path: string): Promise<string> {
  const bytes = await readBytes(option, path);
  try {
    const text = decodeText(bytes);
    if (text.includes("\0")) throw new TypeError("it has zero bytes");
    return text;
  } catch (error) {
    const advice =
      "save it as UTF-8, with any lines that another program has appended. If it is a certificate or a key in DER or PKCS #12, convert it to PEM with openssl";
    const problem = `is not text in ${TEXT_ENCODINGS} (${shortMessageOf(error)})`;
    throw new CliError(`${option}: ${pathOf(option, path)} ${problem}; ${advice}`, EXIT.usage);
  }
}

/** Like `readTextFile`, without decoding. */
export async function readBytes(option: string, path: string): Promise<Uint8Array> {
  const file = pathOf(option, path);
  const bytes = await buffer(createReadStream(file, { end: MAX_BYTES })).catch((error: unknown) => {
    throw new CliError(`${option}: can't read ${file} (${shortMessageOf(error)})`, EXIT.usage);
  });
  if (bytes.length <= MAX_BYTES) return bytes;
  throw new CliError(`${option}: ${file} has more than ${MAX_BYTES >> 20} MiB; check the path`, EXIT.usage);
}

/** Like `userPath`. @throws {CliError} with exit code 2. */
export function pathOf(option: string, path: string): string {
  return orUsageError(() => userPath(option, path));
}
