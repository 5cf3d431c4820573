// The applications whose data the fixtures hold. The fixtures of earlier releases depend on them, so add, but never change.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { inspect } from "node:util";
import { msgpackCodec, onDisk, openReplicated, Table, withSessions } from "rxraft";

/** Counts the actions and chains them, so that a lost, doubled or reordered action changes the state. */
const ledger = {
  initial: { count: 0, chain: "", notes: {} },
  reducer(state, { note, value, refuse }) {
    if (refuse) throw new Error("refused on purpose");
    const chain = createHash("sha256")
      .update(state.chain + note + show(value))
      .digest("hex")
      .slice(0, 16);
    return { count: state.count + 1, chain, notes: note === "" ? state.notes : { ...state.notes, [note]: value } };
  },
  next: { note: "after the upgrade", value: 1 },
};

const sum = { initial: 0, reducer: (total, by) => total + by, next: 1 };

const bigEndianFloats = {
  encode: (value) => new Uint8Array(Float64Array.of(value).buffer).reverse(),
  decode: (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getFloat64(0),
};

/** `next` is the action that the check dispatches after it has opened a fixture. */
export const APPS = {
  ledger,
  floats: { ...sum, node: { commandCodec: bigEndianFloats } },
  patient: { ...sum, options: { sessions: { sessionTimeoutMs: 3_600_000 } } },
  blobs: {
    initial: {},
    reducer: (state, { name, hex }) => ({ ...state, [name]: hex === null ? null : Buffer.from(hex, "hex") }),
    next: { name: "later", hex: null },
  },
  versioned: { ...sum, options: { version: 3 } },
  hasty: { ...ledger, options: { sessions: { sessionTimeoutMs: 2000 } } },
  /** Its `initial` doesn't fit into an entry, so a snapshot stands for it. */
  narrow: {
    ...ledger,
    initial: { ...ledger.initial, notes: { padding: "x".repeat(2000) } },
    node: { maxCommandBytes: 1000 },
  },
  /** A Map, which its own codec writes. */
  coded: {
    initial: new Map([["first", 0]]),
    reducer: (map, key) => new Map(map).set(key, map.size),
    next: "later",
    options: {
      stateCodec: {
        encode: (map) => Buffer.from(JSON.stringify([...map])),
        decode: (bytes) => new Map(JSON.parse(Buffer.from(bytes))),
      },
    },
  },
  /** A ledger with results, with a Buffer in its state, and with actions that need version 2. */
  bank: {
    ...ledger,
    reducer: (state, action) =>
      ledger.reducer(state, action.hex === undefined ? action : { ...action, value: Buffer.from(action.hex, "hex") }),
    options: {
      version: 2,
      versionOf: ({ needs = 0 }) => needs,
      result: ({ count, chain }, { isLarge }) => (isLarge ? "x".repeat(5000) : { count, chain }),
    },
  },
};

export function openStore(app, nodeOptions) {
  const { reducer, initial, options, node } = APPS[app];
  return openReplicated({ reducer, initial, ...options, node: { ...node, ...nodeOptions } });
}

/** A user's own state machine with sessions. The result of a command is the number of its ticket. */
export function tickets() {
  let sold = [];
  const machine = {
    apply: (batch) => batch.map(({ command }) => sold.push(command)),
    query: () => sold,
    snapshot: () => chunksOf(sold),
    async restore(chunks) {
      sold = await valueOf(chunks);
    },
    reset() {
      sold = [];
    },
  };
  return withSessions(machine, { resultCodec: msgpackCodec() });
}

/** Like `tickets`, with `onDisk`. The database is one JSON file. `onApply` gets each command that reaches it. */
export function ticketsOnDisk(dataDir, onApply) {
  const file = join(dataDir, "state", "tickets.json");
  let db;
  function save(next) {
    db = next;
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(`${file}.next`, JSON.stringify(db), { flush: true });
    renameSync(`${file}.next`, file);
  }
  const machine = {
    open() {
      db = existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : { mark: null, sold: [], results: {} };
      return db.mark;
    },
    apply(batch, mark) {
      const next = { mark, sold: [...db.sold], results: { ...db.results } };
      const results = batch.map(({ index, command }) => (next.results[index] = next.sold.push(command)));
      save(next);
      for (const { command } of batch) onApply(command);
      return results;
    },
    results: (indexes) => indexes.map((index) => db.results[index] ?? assert.fail(`there is no result for ${index}`)),
    sync(mark, keepAfter) {
      const kept = Object.entries(db.results).filter(([index]) => Number(index) > keepAfter);
      save({ mark, sold: db.sold, results: Object.fromEntries(kept) });
    },
    query: () => db.sold,
    snapshot: () => chunksOf(db.sold),
    restore: async (chunks, mark) => save({ mark, sold: await valueOf(chunks), results: {} }),
    close() {},
  };
  return withSessions(onDisk(machine), { resultCodec: msgpackCodec() });
}

/**
 * A store with the context. Version 0 keeps its posts in an array, and version 1 in a Table.
 * `rung` lists the timers and wills that have fired.
 */
export function openBoard(node, { version = 1, title = "as founded", movesTimers = false } = {}) {
  const reducerWith =
    (put) =>
    (state, { type, key, value, name, time }, { now, user, client, random, at, whenGone, cancel }) => {
      if (type === "timer") at(name, time, { type: "ring", name });
      if (type === "will") whenGone(name, { type: "ring", name });
      if (type === "cancel") cancel(name);
      if (type === "ring") return { ...state, rung: [...state.rung, name] };
      if (type === "fill")
        return {
          ...state,
          posts: Array.from({ length: value }).reduce((posts, _, i) => put(posts, ["~", i], i), state.posts),
        };
      if (type !== "post") return state;
      const last = { value, now, user, client, dice: [random(), random()] };
      return { ...state, last, posts: put(state.posts, key, last), bare: Object.assign(Object.create(null), { key }) };
    };
  const [before, result] = [reducerWith((posts, key, row) => [...posts, [key, row]]), ({ last }) => last];
  const first = { node, context: true, result, reducer: before, initial: { title, posts: [], rung: [], last: null } };
  const up = (old) => ({ ...old, posts: new Table(old.posts) });
  const timers = (action, name) => (name === "a 0" ? null : { ...action, name: `${name}, moved` });
  return openReplicated(
    version === 0
      ? first
      : {
          ...first,
          version,
          reducer: reducerWith((posts, key, row) => posts.with(key, row)),
          initial: up(first.initial),
          migrations: { 1: { before, up, result, timers: movesTimers ? timers : (action) => action } },
        },
  );
}

/** The program that `openSqlite` ran, with `count` migrations. `rows` gives what the transactions have returned. */
export const library = {
  program: (count) => ({
    migrations: [
      "CREATE TABLE books (id INTEGER PRIMARY KEY, title TEXT NOT NULL UNIQUE, cover BLOB, price REAL, at INTEGER, seed TEXT, who TEXT)",
      "CREATE TABLE loans (book INTEGER REFERENCES books ON DELETE CASCADE, since INTEGER DEFAULT (unixepoch()))",
      "ALTER TABLE books ADD COLUMN shelf TEXT",
    ].slice(0, count),
    transactions: {
      add: ({ sql, now, seed, user = "" }, title, cover) =>
        sql`INSERT INTO books (title, cover, price, at, seed, who) VALUES (${title}, ${cover}, ${0.1}, ${now}, ${seed}, ${user}) RETURNING id, title, hex(cover) AS cover, price, at, seed, who`[0],
      ...(count > 1 && { lend: ({ sql }, book) => sql`INSERT INTO loans (book) VALUES (${book}) RETURNING *`[0] }),
    },
  }),
  rows: (sql) => ({
    add: sql`SELECT id, title, hex(cover) AS cover, price, at, seed, who FROM books ORDER BY id`,
    lend:
      sql`SELECT 1 FROM sqlite_schema WHERE name = 'loans'`.length > 0 ? sql`SELECT * FROM loans ORDER BY book` : [],
  }),
};

/** The options of `openDatabase` with `count` migrations. The rows depend on the time and chance of logged statements. */
export const shop = {
  migrations: [
    `CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, item TEXT NOT NULL UNIQUE, value, who TEXT, code TEXT DEFAULT (hex(randomblob(8))),
       dice INTEGER DEFAULT (random()), at TEXT DEFAULT (strftime('%Y-%m-%d %H:%M:%f', 'now')), day TEXT DEFAULT CURRENT_TIMESTAMP);
     CREATE TABLE rung (name TEXT);
     CREATE VIRTUAL TABLE search USING fts5(item);
     CREATE TRIGGER listed AFTER INSERT ON orders BEGIN INSERT INTO search (rowid, item) VALUES (new.id, 'order ' || new.item); END`,
    "PRAGMA foreign_keys = OFF; BEGIN; CREATE TABLE salt (value TEXT); INSERT INTO salt VALUES (hex(randomblob(8)) || unixepoch('subsec')); COMMIT; ANALYZE; VACUUM",
    "CREATE TABLE later (id INTEGER)",
  ],
  program: (count, edited = {}) => ({
    migrations: shop.migrations.slice(0, count),
    timerMigrations: {
      ...(count > 1 && { 2: ([, name]) => (name === "a 0" ? null : ["ring", `${name}, moved`]) }),
      ...(count > 2 && { 3: (action) => action }),
    },
    orm: (connection) => connection,
    transactions: {
      place: ({ sql, user }, item, value = null) =>
        show(
          sql`INSERT INTO orders (item, value, who) VALUES (${item}, ${value}, ${user}) RETURNING *, typeof(value) AS type`[0],
        ),
      /** Logs named parameters, a caught error, and a savepoint that is rolled back. */
      haggle({ sql, orm }, item) {
        const insert = (name) =>
          orm.prepare("INSERT INTO orders (item, value) VALUES (@name, @value)").run({ name, value: Math.random() });
        const { lastInsertRowid } = insert(item);
        try {
          orm.transaction(() => ["undone", item].map(insert))();
        } catch (error) {
          assert.match(error.message, /UNIQUE/);
        }
        return show(sql`SELECT *, typeof(value) AS type FROM orders WHERE id = ${lastInsertRowid}`[0]);
      },
      salt: ({ sql }) => sql`SELECT value FROM salt`[0].value,
      timer: ({ at }, name, time) => at(name, time, ["ring", name]),
      will: ({ whenGone }, name) => whenGone(name, ["ring", name]),
      cancel: ({ cancel }, name) => cancel(name),
      ring: ({ sql }, name) => void sql`INSERT INTO rung VALUES (${name})`,
      ...edited,
    },
  }),
  rows: (sql) => sql`SELECT *, typeof(value) AS type FROM orders`.map(show).sort(),
  rung: (sql) => sql`SELECT name FROM rung ORDER BY rowid`.map(({ name }) => name),
};

/** Encodes the value at once, because later commands change it. */
function chunksOf(value) {
  const bytes = Buffer.from(JSON.stringify(value));
  return (async function* () {
    yield bytes;
  })();
}

async function valueOf(chunks) {
  const parts = [];
  for await (const chunk of chunks) parts.push(Buffer.from(chunk));
  return JSON.parse(Buffer.concat(parts).toString());
}

/** A text that equal values share. Unlike JSON, it tells dates, bytes and bigints apart. */
export function show(value) {
  return inspect(value, {
    depth: null,
    sorted: true,
    breakLength: Infinity,
    compact: true,
    maxArrayLength: null,
    maxStringLength: null,
  });
}
