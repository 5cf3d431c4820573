/** Pins how an entry of `openDatabase` applies that was logged before format 5. */
import type { Sql } from "../../../lib/open/sqlite/index.js";
import { accepted } from "../../../lib/sqlite/entries/calls.js";
import type { Effect, WriteOutcome } from "../../../lib/sqlite/entries/effects.js";
import { recorded } from "../../support/recorded.js";
import { CLUSTER_TIME, oldLogs } from "./old-log.js";

const COLUMNS = "(id INTEGER PRIMARY KEY, created DEFAULT (strftime('%s', 'now')))";
/** Before format 5, the second name was mistaken for a constraint, in which strftime() may not have the time. */
const SCHEMA = `CREATE TABLE users ${COLUMNS}; CREATE TABLE \`check\` ${COLUMNS}`;
const users = (sql: Sql) => sql`SELECT id FROM users`;

describe("a logged write into a table whose default needs the time", () => {
  const openLog = oldLogs();

  it.each<[number | undefined, WriteOutcome, unknown[]]>([
    [undefined, "REFUSED_FUNCTION", []],
    [5, 1, [{ id: 1 }]],
  ])("applies by the rules of its own format, %s, and not by the cluster's", async (format, written, rows) => {
    const log = await openLog({ migrations: [SCHEMA], transactions: {} });
    const { notes: divergences } = recorded(log.machine.diverged);
    const [version = ""] = log.read((sql) => sql<{ v: string }>`SELECT sqlite_version() AS v`.map(({ v }) => v));
    const circumstances = { now: CLUSTER_TIME, seed: "seed", sqlite: version };
    log.apply({ kind: "changeover" });
    log.apply({ kind: "migration", text: SCHEMA, schema: 0, ...circumstances });
    // The transaction has caught the error, if there was one.
    const effect: Effect = {
      kind: "effect",
      action: ["signUp"],
      texts: ["INSERT INTO users DEFAULT VALUES"],
      writes: [[0, [], written]],
      outcome: accepted("returned"),
      schema: 1,
      ...circumstances,
      ...(format !== undefined && { format }),
    };
    expect(log.apply(effect)).toEqual([{ value: "returned" }]);
    expect([log.read(users), divergences]).toEqual([rows, []]);
  });
});
