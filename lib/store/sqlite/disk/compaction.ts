/**
 * Writes a database without its free pages into an empty file. Plain `VACUUM` would give new ids to the rows of a table
 * without a primary key, so the members would differ. `VACUUM INTO` keeps them.
 */
import type { DatabaseFile } from "../file.js";
import { runOnFile } from "../other-process.js";

const VACUUM = "VACUUM INTO ?";

/** Blocks the thread. No transaction may be open. */
export function compactHere({ db }: DatabaseFile, target: string): void {
  db.prepare(VACUUM).run(target);
}

/** The file must stand still, and have all that is committed. Resolves with false if the other process has failed. */
export async function compactElsewhere(
  { driver, path }: DatabaseFile,
  target: string,
  signal: AbortSignal,
): Promise<boolean> {
  const output = await runOnFile(driver, path, `open().prepare("${VACUUM}").run(args[0])`, [target], signal);
  signal.throwIfAborted();
  return output !== null;
}
