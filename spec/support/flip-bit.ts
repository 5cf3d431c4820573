import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import type { MemoryDisk } from "../../lib/node/storage/memory.js";

/** Flips one bit of a file, as a faulty disk might. A second call with the same offset restores the file. */
export function flipBit(file: string, offset: number): void {
  const byte = readFileSync(file)[offset];
  if (offset < 0 || byte === undefined) throw new RangeError(`${file} has no byte ${offset}`);
  const descriptor = openSync(file, "r+");
  writeSync(descriptor, Uint8Array.of(byte ^ 4), 0, 1, offset);
  closeSync(descriptor);
}

/** Damages the stored snapshot, and each one that replaces it. */
export function damageEverySnapshot({ image }: MemoryDisk): void {
  Object.defineProperty(image, "isSnapshotCorrupt", { get: () => true, set: () => undefined });
}
