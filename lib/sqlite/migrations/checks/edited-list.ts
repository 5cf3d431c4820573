/** Holds the migrations of a program against those that the database has had. */
import { START_AFRESH } from "../../../base/development-advice.js";
import type { LoggedMigration } from "../../file/own-tables.js";
import { normalized } from "../../text/syntax.js";

/** Why a list of migrations does not continue the database's. */
export interface Conflict {
  readonly version: number;
  readonly message: string;
}

/**
 * A migration that has moved would run a second time, as after the merge of two branches.
 * @param inherited the number of migrations before the changeover. An edit of one of those is no conflict.
 */
export function conflictBetween(
  texts: readonly string[],
  logged: readonly LoggedMigration[],
  inherited: number,
): Conflict | null {
  const applied = new Map(logged.flatMap(({ version, text, refusal }) => (refusal === null ? [[version, text]] : [])));
  let edited: Conflict | null = null;
  for (const [version, text] of applied) {
    // Code from before that migration would read rxraft's table in place of its own, and find none of its rows.
    if (version > texts.length && version <= inherited && /\braft_timers\b/i.test(text))
      return { version, message: `the program lacks migration ${version}, which has changed raft_timers; deploy it` };
    if (isSame(texts[version - 1] ?? text, text)) continue;
    const isNewPlace = (other: string, at: number): boolean =>
      isSame(other, text) && !isSame(applied.get(at + 1) ?? "", text);
    const movedTo = normalized(text) === "" ? 0 : texts.findIndex(isNewPlace) + 1;
    if (movedTo > 0) {
      const message = `the cluster has applied a text as migration ${version} that is now migration ${movedTo}; put it back, and add new migrations at the end. ${START_AFRESH}`;
      return { version, message };
    }
    const message = `the cluster has applied other statements as migration ${version}; put them back from the table raft_migrations, and add a migration. ${START_AFRESH}`;
    if (version > inherited) edited ??= { version, message };
  }
  return edited;
}

export function isSame(a: string, b: string): boolean {
  return a === b || normalized(a) === normalized(b);
}
