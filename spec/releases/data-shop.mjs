// The part of data.check.mjs that concerns the statements that `openDatabase` has logged.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { openDatabase } from "rxraft/sqlite";
import { shop } from "./apps.mjs";
import { cliOf, finish, ROOT } from "./common.mjs";
import { checkDatabaseCoordination } from "./data-coordination.mjs";
import { checkFired, clockAt, stopAll, strictNodesOf } from "./data-members.mjs";

const retired = () => assert.fail("this transaction must not run again");
/** The transactions that wrote the rows now throw, so only the log can give them. */
const EDITED = { place: retired, haggle: retired, timer: retired, order: shop.program(0).transactions.place };

/** The second start is in the far future, and brings a further migration. */
export async function checkShop(folder, expected, members) {
  const { peers, rows, rung, due, later, farTime } = expected;
  const nodes = await strictNodesOf(folder, peers);
  if (existsSync(join(folder, "backup"))) await checkExport(folder, rows);
  for (const isLast of [false, true]) {
    const [version, time] = isLast ? [3, { clock: clockAt(farTime) }] : [2, {}];
    const open = (node) => openDatabase({ node: { ...node, ...time }, ...shop.program(version, EDITED) });
    await Promise.all(nodes.map(async (node) => members.push(await open(node))));
    for (const db of members) {
      await checkRows(db, expected);
      assert.equal(db.state.value.version, version);
      await checkFired(db, () => db.read(shop.rung), [rung, due, isLast ? later : []]);
    }
    await checkDatabaseCoordination(members[0], expected, { isLast });
    rows.push(await members.at(-1).run("order", `later ${version}`));
    await stopAll(members);
  }
}

async function checkExport(folder, rows) {
  const file = join(folder, "copy.sqlite");
  const { code, err } = await finish([cliOf(ROOT), "export", join(folder, "backup"), file]);
  assert.equal(code, 0, err);
  const copy = new Database(file);
  const exported = copy.prepare("SELECT * FROM orders").all();
  copy.close();
  assert.equal(exported.length, rows.length, "the number of exported rows");
}

async function checkRows(db, { rows, salt }) {
  assert.deepEqual(await db.read(shop.rows), rows.toSorted(), `the rows of ${db.node.id}`);
  assert.equal(await db.read((sql) => sql`SELECT 1 FROM search('order')`.length), rows.length, "the full-text index");
  if (salt) assert.equal(await db.run("salt"), salt, "what the migration has drawn");
}
