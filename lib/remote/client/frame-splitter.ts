import { fromBase64 } from "../../base/base64.js";

/**
 * Returns a function that takes the next chunk of a member's stream, and returns the frames that it completes. Each frame
 * is a server-sent event with one line of base64. A general parser of such events would add 1 kB to every page.
 * @throws from that function, if a line has more than `maxBytes`.
 */
export function frameSplitter(maxBytes: number): (chunk: Uint8Array) => Uint8Array[] {
  const text = new TextDecoder();
  let unfinished = "";
  return (chunk) => {
    const lines = text.decode(chunk).split(/[\r\n]/);
    lines[0] = unfinished + (lines[0] as string);
    unfinished = lines.pop() as string;
    if (unfinished.length > maxBytes) throw new Error(`a frame has more than ${maxBytes} bytes`);
    return lines.filter((line) => line.startsWith("data:")).map((line) => fromBase64(line.slice(5).trim()));
  };
}
