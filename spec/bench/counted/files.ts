import fs from "node:fs";
import type { OpenFile } from "../../../lib/node/storage/file/disk.js";
import { SYNC_MS } from "../programs/workloads.js";
import type { Counts } from "./costs.js";
import { type EventLoop, HAND_OVER_MS } from "./event-loop.js";

const CALLS = [
  "access",
  "copyFile",
  "mkdir",
  "mkdtemp",
  "readFile",
  "readdir",
  "realpath",
  "rename",
  "rm",
  "stat",
  "statfs",
  "symlink",
] as const;
const HALF_EMPTY_DISK = { bsize: 4096, blocks: 1e8, bavail: 5e7, bfree: 5e7 };

type Range = [bytes: Uint8Array, offset: number, length: number, position: number];

/** Makes `node:fs/promises` answer in virtual time. The files are real, but a sync is only counted. */
export function replaceFiles(loop: EventLoop, counts: Counts): void {
  function delayed<Args extends unknown[], Result>(call: (...args: Args) => Result, ms = HAND_OVER_MS) {
    return async (...args: Args): Promise<Result> => {
      await loop.sleep(ms);
      return call(...args);
    };
  }

  function open(path: string, flags: string | number = "r", mode?: number): OpenFile {
    const syncsWrites = typeof flags === "number" && (flags & fs.constants.O_DSYNC) !== 0;
    let fd = fs.openSync(path, syncsWrites ? flags & ~fs.constants.O_SYNC : flags, mode);
    const sync = delayed(() => void (counts.syncs += 1), SYNC_MS);
    const write = (...range: Range): { bytesWritten: number } => {
      if (syncsWrites) counts.syncs += 1;
      return { bytesWritten: fs.writeSync(fd, ...range) };
    };
    return {
      fd,
      sync,
      datasync: sync,
      read: delayed((...range: Range) => ({ bytesRead: fs.readSync(fd, ...range) })),
      write: delayed(write, syncsWrites ? SYNC_MS : HAND_OVER_MS),
      writeFile: delayed((content: Uint8Array | string) => fs.writeFileSync(fd, content)),
      stat: delayed(() => fs.fstatSync(fd)),
      close: delayed(() => {
        if (fd >= 0) fs.closeSync(fd);
        fd = -1;
      }),
    };
  }

  function statfsSync(): typeof HALF_EMPTY_DISK {
    counts["space checks"] += 1;
    return HALF_EMPTY_DISK;
  }

  Object.assign(fs, { statfsSync });
  Object.assign(fs.promises, { open: delayed(open) });
  for (const name of CALLS) Object.assign(fs.promises, { [name]: delayed<never, unknown>(fs[`${name}Sync`]) });
}
