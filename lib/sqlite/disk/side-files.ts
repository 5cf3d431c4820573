/** The files beside a database. Each is a whole database, or on its way to become one. */
import { randomUUID } from "node:crypto";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LogId } from "../../core/entry.js";

/** Earlier releases called their one draft `incoming.sqlite`. */
const DRAFT = /^(incoming|draft-[\da-f-]{36})\.sqlite(-wal|-journal)?$/;
/** A crash may leave this empty file, because a received database is read once more before it is adopted. */
const RECEIVED_WAL = /^received-\d+-\d+\.sqlite-wal$/;
const RECEIVED = /^received-\d+-\d+\.sqlite$/;

/** Creates an empty file, which the next start deletes. */
export function createDraft(directory: string): string {
  const path = join(directory, `draft-${randomUUID()}.sqlite`);
  writeFileSync(path, "", { mode: 0o600 });
  return path;
}

export function removeDraft(path: string): void {
  for (const ending of ["-wal", "-journal", ""]) rmSync(path + ending, { force: true, maxRetries: 3 });
}

export function removeDrafts(directory: string): void {
  for (const name of readdirSync(directory))
    if (DRAFT.test(name) || RECEIVED_WAL.test(name)) rmSync(join(directory, name), { force: true });
}

/** Where the leader's database waits, checked and durable, until it replaces this member's. */
export function receivedPath(directory: string, { index, term }: LogId): string {
  return join(directory, `received-${index}-${term}.sqlite`);
}

/** See `DatabaseFiles.keepReceived`. */
export function keepReceived(directory: string, last: LogId | null): boolean {
  const kept = last && receivedPath(directory, last);
  const paths = readdirSync(directory).flatMap((name) => (RECEIVED.test(name) ? [join(directory, name)] : []));
  for (const path of paths) if (path !== kept) rmSync(path);
  return paths.some((path) => path === kept);
}
