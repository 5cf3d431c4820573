// The application of the fixtures with pipes, as a reducer and as a database. Never change what it does.
import { openReplicated } from "rxraft";
import { openDatabase } from "rxraft/sqlite";
import { show } from "./apps.mjs";

/** The second needs the rules of format 5, and then each sale does too. */
const MIGRATIONS = [
  "CREATE TABLE sales (id INTEGER PRIMARY KEY, item TEXT UNIQUE, who TEXT, code TEXT DEFAULT (hex(randomblob(4))))",
  `CREATE TABLE "check" (id INTEGER PRIMARY KEY AUTOINCREMENT, day TEXT DEFAULT (date('now'))); CREATE TABLE sqlite_sequence(name,seq);
     CREATE TRIGGER checked AFTER INSERT ON sales BEGIN INSERT INTO "check" (id) VALUES (new.id); END`,
];

const SHARED_ACTIONS = {
  timer: ({ at }, item) => at(item, 0, ["sell", item]),
  will: ({ whenGone }, item) => whenGone(item, ["sell", item]),
  refuse() {
    throw new Error("refused on purpose");
  },
};

const JSON_CODEC = {
  encode: (action) => Buffer.from(JSON.stringify(action)),
  decode: (bytes) => JSON.parse(Buffer.from(bytes)),
};

export function openTill(node, { isSql, isCoded }) {
  return isSql ? openAsDatabase(node) : openAsReducer({ ...node, ...(isCoded && { commandCodec: JSON_CODEC }) });
}

/** The fields that `transitions` and a pipe share. A pipe doesn't get the text with which plain SQL was refused. */
export function lineOf({ id, origin, action, user, timer, now, refusal, value, reason, missed }) {
  if (reason) return [reason, missed].join(" ").trim();
  return show([id, origin, action, user, timer, action && now, action ? refusal : refusal !== undefined, value]);
}

function openAsDatabase(node) {
  const sell = ({ sql, user }, item) =>
    sql`INSERT INTO sales (item, who) VALUES (${item}, ${user}) RETURNING item, who, code`[0];
  return openDatabase({
    node,
    migrations: MIGRATIONS,
    transactions: { sell, ...SHARED_ACTIONS },
    queries: { sales: ({ sql }) => sql`SELECT item, who, code FROM sales ORDER BY id` },
  });
}

function openAsReducer(node) {
  function reducer(sales, [name, item], context) {
    if (name === "sell") return [...sales, { item, who: context.user, code: context.random() }];
    SHARED_ACTIONS[name](context, item);
    return sales;
  }
  const result = (sales) => sales.at(-1);
  return openReplicated({
    node,
    initial: [],
    reducer,
    result,
    context: true,
    version: 2,
    migrations: { 2: { before: reducer, result, up: (sales) => sales } },
    queries: { sales: ({ state }) => state },
  });
}
