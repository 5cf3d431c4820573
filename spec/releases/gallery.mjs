// The applications of the fixtures of format 8: Buffers, shared objects and hidden bugs. Never change what they do.
import { openReplicated, Table } from "rxraft";
import { openDatabase } from "rxraft/sqlite";

/** A timer fires only when the check lets it, so its action is read from the stored data. */
const NEVER = 2 ** 52;

function reducer(state, [type, hash], { at, now }) {
  if (type === "fail") (1).toLocaleString(hash.toString("hex"));
  if (type === "plan") at(`fail ${hash.toString("hex")}`, now, ["fail", hash]);
  if (type !== "add") return state;
  const picture = { name: hash.toString("hex"), hash, at: new Date(hash[0]) };
  at(picture.name, NEVER, ["add", hash]);
  return { rows: state.rows.with(picture.name, picture), selected: picture, recent: [...state.recent, picture] };
}

const transactions = {
  add({ sql, at }, hash) {
    sql`INSERT INTO pictures VALUES (${hash.toString("hex")})`;
    at(hash.toString("hex"), NEVER, ["add", hash]);
    return hash;
  },
  plan: ({ at, now }, hash) => at(`fail ${hash.toString("hex")}`, now, ["fail", hash]),
  fail: (_, hash) => (1).toLocaleString(hash.toString("hex")),
};

/** `onTimer` gets the action of each timer, in a migration that changes nothing. */
export function openGallery(node, { isSql, onTimer }) {
  const timers = (action) => (onTimer(action), action);
  if (isSql) {
    const migrations = ["CREATE TABLE pictures (name TEXT)", ...(onTimer ? ["CREATE TABLE later (id)"] : [])];
    const queries = { names: ({ sql }) => sql`SELECT name FROM pictures ORDER BY rowid`.map(({ name }) => name) };
    return openDatabase({
      node,
      migrations,
      transactions,
      queries,
      ...(onTimer && { timerMigrations: { 2: timers } }),
    });
  }
  const result = (_, [, hash]) => hash;
  return openReplicated({
    node,
    reducer,
    result,
    context: true,
    initial: { rows: new Table(), selected: null, recent: [] },
    // It finds no name of a picture that the table and the list don't share.
    queries: {
      names: ({ state }) => state.recent.filter((each) => state.rows.get(each.name) === each).map(({ name }) => name),
    },
    ...(onTimer && { version: 1, migrations: { 1: { before: reducer, up: (state) => state, result, timers } } }),
  });
}

/** Adds a picture, meets a bug, and leaves a timer parked. Each call has a key, so a repeat only tells its outcome. */
export async function playRound(store, name) {
  const call = (type) => store.dispatch([type, Buffer.from(name, "hex")], { key: `${type} ${name}` });
  const { index, value } = await call("add");
  await call("plan");
  return { index, name: value.toString("hex"), reason: await call("fail").catch(({ reason }) => reason) };
}
