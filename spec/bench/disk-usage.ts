import { readdirSync, readlinkSync, statSync } from "node:fs";
import { join } from "node:path";
import type { Process } from "./usage.js";

const BLOCK_BYTES = 512;
/** The files of the log, and its reserve for a full disk. */
const OF_THE_LOG = /\/(log-\d{10}|rxraft\.reserve)[^/]*$/;

type DataDirectory = Process & { readonly directory: string };

export function bytesBesideLog(data: DataDirectory): number {
  return bytesOnDisk(data, OF_THE_LOG);
}

/** The space that a data directory takes, with the deleted files that its process still has open. Needs Linux. */
export function bytesOnDisk({ directory, pid }: DataDirectory, except?: RegExp): number {
  const counts = (path = ""): boolean => path.startsWith(`${directory}/`) && except?.test(path) !== true;
  const named = pathsIn(directory, true).filter(counts);
  const open = pathsIn(`/proc/${pid}/fd`, false).filter((link) => counts(unlessGone(() => readlinkSync(link))));
  const files = [...named, ...open].flatMap((path) => unlessGone(() => statSync(path)) ?? []);
  const blocksByInode = new Map(files.filter((file) => file.isFile()).map(({ ino, blocks }) => [ino, blocks]));
  return BLOCK_BYTES * [...blocksByInode.values()].reduce((sum, blocks) => sum + blocks, 0);
}

function pathsIn(directory: string, recursive: boolean): string[] {
  const names = unlessGone(() => readdirSync(directory, { recursive, encoding: "utf8" })) ?? [];
  return names.map((name) => join(directory, name));
}

/** The process makes and deletes files meanwhile. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return undefined;
    throw error;
  }
}
