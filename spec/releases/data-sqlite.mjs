// The part of data.check.mjs that concerns the calls that `openSqlite` has logged. They open with `openDatabase`.
import assert from "node:assert/strict";
import { openDatabase } from "rxraft/sqlite";
import { library, show } from "./apps.mjs";
import { checkDatabaseCoordination } from "./data-coordination.mjs";
import { stopAll, strictNodesOf } from "./data-members.mjs";

const ALL_MIGRATIONS = 3;

/** Checks the rows, the version, a key and the locks. The second start brings further migrations. */
export async function checkDatabase(folder, expected, members) {
  const { peers, version, rows } = expected;
  const nodes = await strictNodesOf(folder, peers);
  for (const count of [version, ALL_MIGRATIONS]) {
    await Promise.all(nodes.map(async (node) => members.push(await openDatabase({ node, ...library.program(count) }))));
    for (const db of members) {
      await db.migrate(count);
      assert.equal(show(await db.read(library.rows)), show(rows), `the rows of ${db.node.id}`);
      assert.equal(db.state.value.version, count);
    }
    await checkDatabaseCoordination(members[0], expected, { isLast: count === ALL_MIGRATIONS });
    rows.add.push(await members.at(-1).run("add", `later ${count}`, null));
    await stopAll(members);
  }
}
