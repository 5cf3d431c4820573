// The application of the fixtures of format 6, as a reducer and as a database. Never change what it does.
import { ActionRefusedError, openReplicated, pipeTransitions } from "rxraft";
import { openDatabase } from "rxraft/sqlite";
import { show } from "./apps.mjs";

const MIGRATIONS = [
  `CREATE TABLE shelves (id INTEGER PRIMARY KEY); INSERT INTO shelves VALUES (1);
     CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT, shelf INTEGER NOT NULL REFERENCES shelves)`,
];

/**
 * The action `["put", name]` stores an item, and its result is the number of items. The empty name is refused.
 * @param isEdited gives the reducer an edit that would rewrite the past: it stores names in capitals.
 */
export function openDepot(node, { isSql, isEdited }) {
  return isSql ? openAsDatabase(node) : openAsReducer(node, isEdited);
}

/** What the caller of a keyed action gets, as text. */
export function outcomeOf(store, name, options) {
  return store.dispatch(["put", name], options).then(
    ({ index, term, value }) => show({ index, term, value }),
    (error) => {
      if (error instanceof ActionRefusedError) return error.code;
      throw error;
    },
  );
}

/** Runs a pipe, and collects each value but its `start`, with the key that a receiver would store. */
export function runPipe(store, name) {
  const lines = [];
  const lineOf = ({ key, reason, action }) => `${reason ?? action?.[1]} ${key}`;
  const consume = (batch) => void lines.push(...batch.filter(({ reason }) => reason !== "start").map(lineOf));
  return { lines, pipe: pipeTransitions(store, name, consume, { maxBacklogBytes: 1 << 20, includeRefusals: true }) };
}

function openAsDatabase(node) {
  const put = ({ sql }, name) => sql`INSERT INTO items (name, shelf) VALUES (${checked(name)}, 1) RETURNING id`[0].id;
  const items = ({ sql }) =>
    sql`SELECT name FROM items JOIN shelves ON shelf = shelves.id ORDER BY items.id`.map(({ name }) => name);
  return openDatabase({ node, migrations: MIGRATIONS, transactions: { put }, queries: { items } });
}

function openAsReducer(node, isEdited) {
  return openReplicated({
    node,
    initial: [],
    reducer: (items, [, name]) => [...items, checked(isEdited ? name.toUpperCase() : name)],
    result: (items) => items.length,
    queries: { items: ({ state }) => state },
  });
}

function checked(name) {
  if (name === "") throw new Error("refused on purpose");
  return name;
}
