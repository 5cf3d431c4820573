import { randomBytes } from "node:crypto";
import {
  appendFileSync,
  createReadStream,
  existsSync,
  mkdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DiskMachine } from "../../../lib/index.js";

export const MIB = 2 ** 20;

/**
 * The cheapest state on disk: a file that grows by as many whole MiB as a command has bytes. So a catch-up measures
 * only rxraft. It would not survive a crash.
 */
export function growingFile(directory: string): DiskMachine<number, null, undefined, number> {
  const [data, marks] = [join(directory, "data"), join(directory, "mark")];
  const filler = randomBytes(MIB);
  return {
    open() {
      mkdirSync(directory, { recursive: true });
      appendFileSync(data, "");
      return existsSync(marks) ? readFileSync(marks, "utf8") : null;
    },
    apply(batch) {
      for (const { command } of batch) for (let left = command; left >= MIB; left -= MIB) appendFileSync(data, filler);
      return batch.map(() => null);
    },
    sync: (mark) => writeFileSync(marks, mark, { flush: true }),
    query: () => statSync(data).size,
    snapshot: () => createReadStream(data, { highWaterMark: MIB, end: statSync(data).size }),
    async restore(chunks, mark) {
      await writeFile(data, chunks, { flush: true });
      writeFileSync(marks, mark);
    },
    close: () => undefined,
  };
}
