/** `rxraft import` and `rxraft export`, which turn SQLite files into backups and back. */
import { printable } from "../base/printable.js";
import { exportDatabase } from "../ops/sqlite-files/export.js";
import { importDatabase } from "../ops/sqlite-files/import.js";
import type { ProcessContext } from "./client-command.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";
import { pathOf } from "./text-file.js";

/** The options of `rxraft import`. */
export interface ImportFlags {
  readonly migrations?: number;
}

type Output = Pick<ProcessContext, "notes" | "terminal">;

/** Resolves with the exit code. @throws {CliError} */
export async function importFile(
  database: string,
  backup: string,
  { migrations }: ImportFlags,
  io: Output,
): Promise<number> {
  if (migrations === undefined)
    throw new CliError(
      `give --migrations <count>: how many of your program's migrations ${database} has had. The cluster skips these, and runs all later ones`,
      EXIT.usage,
    );
  const { warnings, drizzleMigrations } = await importDatabase(
    pathOf("<database>", database),
    pathOf("<backup>", backup),
    migrations,
  ).catch(notWritten(backup));
  for (const warning of warnings)
    io.notes.line(`Warning: in a cluster, ${printable(warning)}. Replace it in a migration.`);
  if (drizzleMigrations > 0 && drizzleMigrations !== migrations)
    io.notes.line(describeMismatch(migrations, drizzleMigrations));
  io.terminal.line(`${printable(backup)} is written. Begin a cluster with it: rxraft help restore`);
  io.terminal.line(`The first migration that will run is number ${migrations + 1} of your program's list.`);
  return EXIT.ok;
}

/** A higher count is right for a file that a cluster has migrated, because a cluster doesn't write Drizzle's table. */
function describeMismatch(given: number, listed: number): string {
  const mismatch = `--migrations is ${given}, but __drizzle_migrations lists ${listed}`;
  const remedy = `delete the backup, and import again with --migrations ${listed}`;
  return given < listed
    ? `Warning: ${mismatch}, so a migration may run a second time. If your program has Drizzle's list, ${remedy}.`
    : `Note: ${mismatch}. That is right if the file has had other migrations too, as after rxraft export. Otherwise a migration would never run, so ${remedy}.`;
}

/** Resolves with the exit code. @throws {CliError} */
export async function exportFile(backup: string, database: string, io: Output): Promise<number> {
  const { migrations, timers } = await exportDatabase(pathOf("<backup>", backup), pathOf("<database>", database)).catch(
    notWritten(database),
  );
  if (timers > 0)
    io.notes.line(`Warning: the file lacks the backup's timers and wills (${timers}). Only rxraft restore keeps them.`);
  io.terminal.line(`${printable(database)} is written. To import it again, give --migrations ${migrations}.`);
  return EXIT.ok;
}

function notWritten(file: string): (error: unknown) => never {
  return (error) => {
    const advice = "syscall" in Object(error) ? "; check the paths, the permissions and the free space" : "";
    throw new CliError(`${file} was not written: ${shortMessageOf(error)}${advice}`);
  };
}
