// The rows of the part "sqlite", for a node and for SQLite alone.
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";

export const TABLE = "CREATE TABLE rows (id INTEGER PRIMARY KEY, data BLOB)";
export const ROW_BYTES = 1000;
export const ROWS_PER_COMMAND = 10;
export const CALLERS = 32;

export function rowsOfCommand(): Uint8Array[] {
  const bytes = randomBytes(ROWS_PER_COMMAND * ROW_BYTES);
  return Array.from({ length: ROWS_PER_COMMAND }, (_, at) => bytes.subarray(at * ROW_BYTES, (at + 1) * ROW_BYTES));
}

/**
 * What Linux has counted for all threads of this process since it began. `wchar` has the bytes of all write calls, even
 * to sockets. `write_bytes` would be wrong: it counts a whole folio of up to 2 MiB for each append to the log, although
 * only the changed blocks go to the disk.
 */
export function usage(): { readonly writtenBytes: number; readonly peakMiB: number } {
  const writtenBytes = Number(/^wchar: (\d+)/m.exec(readFileSync("/proc/self/io", "utf8"))?.[1]);
  return { writtenBytes, peakMiB: process.resourceUsage().maxRSS / 1024 };
}
