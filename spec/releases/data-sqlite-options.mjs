// The part of data.check.mjs that catches a driver whose SQLite is compiled with other options.
import assert from "node:assert/strict";
import { stopAll, strictNodesOf } from "./data-members.mjs";
import { openSqliteOptions, playRound, rowsAfter } from "./sqlite-options.mjs";

/** The logged statements give the same rows as they did, and so do new ones. */
export async function checkSqliteOptions(folder, { peers, rounds }, members) {
  const [node] = await strictNodesOf(folder, peers);
  for (const round of ["later", "after a restart"]) {
    const db = await openSqliteOptions(node);
    members.push(db);
    assert.deepEqual(await db.query("rows"), rowsAfter(rounds), "the rows at the start");
    await playRound(db, round);
    rounds.push(round);
    assert.deepEqual(await db.query("rows"), rowsAfter(rounds), "the rows after new writes");
    await stopAll(members);
  }
}
