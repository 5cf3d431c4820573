// The part of data.check.mjs that concerns data of `openSqlite` which needs a step by its owner.
import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { ActionRefusedError } from "rxraft";
import { openDatabase } from "rxraft/sqlite";
import { library, show } from "./apps.mjs";
import { scratch, until } from "./common.mjs";
import { checkDatabaseCoordination } from "./data-coordination.mjs";
import { stopAll, strictNodesOf } from "./data-members.mjs";
import { checkDatabase } from "./data-sqlite.mjs";
import { remindersProgram, remindersRows } from "./reminders.mjs";

/** A database with its own table `raft_timers` can be read. It takes writes once a migration has renamed the table. */
export async function checkOwnTimers(folder, expected, members) {
  if (expected.isClosed) {
    // Its log has no call to replay, so the first start may already bring the migration.
    const copy = scratch();
    cpSync(folder, copy, { recursive: true });
    await checkRenamed(await strictNodesOf(copy, expected.peers), globalThis.structuredClone(expected), members);
  }
  const nodes = await strictNodesOf(folder, expected.peers);
  await openWhole(nodes, expected, members, { isRenamed: false });
  for (const db of members)
    await assert.rejects(db.run("add", "too early", null), (error) => {
      assert.ok(error instanceof ActionRefusedError, error);
      assert.match(error.message, /ALTER TABLE raft_timers RENAME TO/);
      return true;
    });
  await stopAll(members);
  await checkRenamed(nodes, expected, members);
}

/** The application's rows and rxraft's timers now have a table each, also after a restart. */
async function checkRenamed(nodes, expected, members) {
  const { rows } = expected;
  const readReminders = () => members[0].read((sql) => remindersRows(sql, { isRenamed: true }).remind);
  for (const isLast of [false, true]) {
    await openWhole(nodes, expected, members, { isRenamed: true });
    await checkDatabaseCoordination(members[0], expected, { isLast });
    const book = await members.at(-1).run("add", `later ${rows.add.length}`, null);
    rows.add.push(book);
    rows.remind.push(await members.at(-1).run("remind", book.id));
    await members.at(-1).run("remindSoon", book.id);
    const fired = await until("the timer", async () => (await readReminders())[rows.remind.length]);
    assert.equal(fired.book, book.id, "the row of the timer");
    rows.remind.push(fired);
    await stopAll(members);
  }
}

async function openWhole(nodes, { rows }, members, step) {
  await Promise.all(nodes.map(async (node) => members.push(await openDatabase({ node, ...remindersProgram(step) }))));
  for (const db of members)
    assert.equal(show(await db.read((sql) => remindersRows(sql, step))), show(rows), `the rows of ${db.node.id}`);
}

/** The member stops if the transaction of a logged call was edited for a later migration, or deleted. It loses no row. */
export async function checkEditedLog(folder, expected, members) {
  const [node] = await strictNodesOf(folder, expected.peers);
  const add = ({ sql }, title) => void sql`INSERT INTO books (title, shelf) VALUES (${title}, 'new')`;
  const edited = { migrations: library.program(3).migrations, transactions: { add } };
  assert.match(await failureOf({ node, ...edited }, members), /no column named shelf/);
  const deleted = { ...library.program(expected.version), transactions: {} };
  assert.match(await failureOf({ node, ...deleted }, members), /the transaction "add" is missing/);
  await checkDatabase(folder, expected, members);
  // After the changeover, no start needs the code that wrote the log.
  members.push(await openDatabase({ node, ...edited }));
  assert.equal(show(await members[0].read(library.rows)), show(expected.rows), "the rows with the edited transaction");
}

/** A member meets the calls while it starts, or after its election if it didn't know that they are committed. */
async function failureOf(options, members) {
  let db;
  try {
    db = await openDatabase(options);
  } catch (error) {
    return show(error);
  }
  members.push(db);
  await assert.rejects(db.read(library.rows), { name: "StoppedError" });
  const { fatalError } = db.metrics.value;
  await stopAll(members);
  return show(fatalError);
}
