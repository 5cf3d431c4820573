/**
 * Defers the foreign keys of a batch. SQLite would check them at the commit, but a trial never commits, and applied
 * entries share theirs. So the trial looks for violations itself, and the other members only repeat the switches.
 */
import { codeOf, type Database, reasonOf } from "../base/driver.js";
import { FOREIGN_KEYS } from "../text/schema.js";
import type { Recording } from "./recording.js";
import type { StatementRunner } from "./runner.js";

const FOREIGN_KEY_FAILED = "SQLITE_CONSTRAINT_FOREIGNKEY";

/** Belongs to one run of a batch in a trial. */
export class Deferral {
  /** See `Effect.deferralSwitches`. */
  readonly switches: number[] = [];

  constructor(private readonly runner: StatementRunner) {}

  /** @throws if the deferral ends while a row lacks its parent. */
  set(isOn: boolean, recording: Recording): void {
    const { switches, runner } = this;
    if (isOn === (switches.length % 2 === 1)) return;
    recording.watched(() => {
      if (!isOn) requireParents(runner.db, this.tablesWrittenSince(switches.at(-1) as number, recording));
      deferForeignKeys(runner.db, isOn);
    });
    if (switches.at(-1) === recording.writes.length) switches.pop();
    else switches.push(recording.writes.length);
  }

  /** In capitals. Includes those that triggers and cascades write. */
  private tablesWrittenSince(start: number, { texts, writes }: Recording): Set<string> {
    const names = new Set<string>();
    for (const [text, values] of new Map(writes.slice(start).map(([text, values]) => [text, values]))) {
      const { written, cleared } = this.runner.guard.explainer.useOf(texts[text] as string, values);
      for (const { name } of [...written, ...cleared]) names.add(name.toUpperCase());
    }
    return names;
  }
}

/** The pragma acts when it is prepared, so it can't be cached. Turning it off clears SQLite's count of violations. */
export function deferForeignKeys(db: Database, isOn: boolean): void {
  db.exec(`PRAGMA defer_foreign_keys = ${isOn ? "ON" : "OFF"}`);
}

/** `RESTRICT` fails with the code of a trigger, so only the text tells it from the application's `RAISE`. */
export function isOfForeignKey(error: unknown): boolean {
  return codeOf(error).startsWith("SQLITE_CONSTRAINT") && reasonOf(error).endsWith("FOREIGN KEY constraint failed");
}

function requireParents(db: Database, written: ReadonlySet<string>): void {
  const suspects = db
    .prepare<[], { child: string; parent: string }>(FOREIGN_KEYS)
    .all()
    .filter(({ child, parent }) => written.has(child.toUpperCase()) || written.has(parent.toUpperCase()));
  const check = db
    .prepare<[string], { rowid: bigint | null; parent: string }>("SELECT * FROM pragma_foreign_key_check(?)")
    .safeIntegers();
  for (const table of new Set(suspects.map(({ child }) => child))) {
    const orphan = check.get(table);
    if (orphan === undefined) continue;
    const row = orphan.rowid === null ? "a row" : `the row with the rowid ${orphan.rowid}`;
    const message = `FOREIGN KEY constraint failed: ${row} in ${table} has no parent in ${orphan.parent}`;
    throw Object.assign(new Error(message), { code: FOREIGN_KEY_FAILED });
  }
}
