import Database from "better-sqlite3";
import type { Write } from "../../../lib/sqlite/entries/effects.js";
import { RowTracker } from "../../../lib/sqlite/queries/row-tracker.js";

describe("finding the rows of a write", () => {
  it.each([
    "INSERT INTO t (a, b) VALUES (1, 1), (5, 5) ON CONFLICT (a, b) DO UPDATE SET c = 0",
    "INSERT INTO t (a, b) VALUES (4, 4), (5, 5)",
  ])("scans no table, although it was small at its last ANALYZE: %s", (text) => {
    const statements: string[] = [];
    const db = new Database(":memory:", { verbose: (statement) => statements.push(statement as string) });
    db.exec("CREATE TABLE t (a, b, c, UNIQUE (a, b)); INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3); ANALYZE");
    const tracker = new RowTracker(db);
    tracker.scopesRead("SELECT * FROM t WHERE a = 1", [], ["t"]);
    statements.length = 0;
    const write: Write = [0, [], 2];
    const afterWrite = tracker.beforeWrite(text, write);
    afterWrite?.(db.prepare(text).run().changes);
    const steps = statements
      .filter((statement) => statement.startsWith("SELECT"))
      .flatMap((select) => db.prepare<[], { detail: string }>(`EXPLAIN QUERY PLAN ${select}`).all());
    db.close();
    expect(tracker.unknownRowsIn(write, ["t"])).toEqual([]);
    expect(new Set(steps.map(({ detail }) => detail.split(" ")[0]))).toEqual(new Set(["SEARCH"]));
  });
});
