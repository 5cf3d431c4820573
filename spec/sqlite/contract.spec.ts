import { defaultIfEmpty, map, switchMap } from "rxjs";
import { connect } from "../../lib/client/index.js";
import { storeHandler } from "../../lib/ops/index.js";
import type { Sql } from "../../lib/sqlite/index.js";
import { describeStore } from "../contract/contract.js";
import { PROGRAM, type StoreSettings } from "../contract/stage.js";
import { type List, listen, type ListStore } from "../support/served-store.js";
import { clusters, type Context, type Members } from "./members.js";
import { describeWithSqlite } from "./support.js";

const list = (sql: Sql): List =>
  Object.freeze(sql<{ word: string }>`SELECT word FROM list ORDER BY rowid`.map(({ word }) => word));

/** The program of the contract, with its list in a table. */
const IN_SQL = {
  migrations: ["CREATE TABLE list (word TEXT)"],
  transactions: {
    add({ sql }: Context, action: string) {
      sql`INSERT INTO list VALUES (${PROGRAM.reducer([], action)[0]})`;
      return PROGRAM.result(list(sql), action);
    },
  },
};

/** The contract dispatches words, and finds the list in `state`. So a live query is joined to the database's `state`. */
async function asList(opening: ReturnType<typeof open>) {
  const db = await opening;
  await db.migrate(1);
  let latest: List = [];
  db.live(list).subscribe((rows) => (latest = rows));
  const lists = () => db.live(list).pipe(defaultIfEmpty(null), map(() => latest));
  const state = Object.defineProperties(db.state.pipe(switchMap(lists)), {
    value: { get: () => latest },
    getValue: { value: () => latest },
  });
  const store = Object.assign(Object.create(db), {
    state,
    dispatch: (word: string, options: never) => db.dispatch(["add", word], options),
    read: (options: never) => db.read(list, options),
  }) as ListStore;
  return { db, store };
}

/** `a` is the only voter, so it needs no election, and goes on alone. */
function open(members: Members, id: "a" | "b", settings: Partial<StoreSettings> = {}) {
  const { a = "", b = "" } = members.peers;
  return members.open(id, IN_SQL, id === "a" ? { peers: { a } } : { ...settings, peers: undefined as never, listen: b });
}

describeWithSqlite("SQLite", () => {
  const cluster = clusters();

  describeStore("a member", async (settings) => {
    const members = await cluster("a", "b");
    const [a, joining] = [await asList(open(members, "a")), open(members, "b", settings)];
    await joining;
    await a.db.node.changeMembership({ learners: ["b"], nodes: { b: members.peers["b"] ?? "" } });
    const { store } = await asList(joining);
    return { store, other: a.store, [Symbol.asyncDispose]: () => store.stop() };
  });

  describeStore("a client over HTTP", async (settings) => {
    const { db, store: other } = await asList(open(await cluster("a"), "a"));
    // The user "" shares its keys with the members, and only a role has it.
    const grant = { user: "ann", allow: true, locks: true, view: () => other.state.value };
    const cleanUps: (() => unknown)[] = [];
    const { url } = await listen(storeHandler(db, { authorize: () => grant }), (cleanUp) => cleanUps.push(cleanUp));
    const client = await connect<List, unknown, number>(url, settings);
    const dispatch = client.dispatch.bind(client);
    const store = Object.assign(client, { dispatch: (word: string, options: never) => dispatch(["add", word], options) });
    const dispose = async (): Promise<void> => {
      await store.stop();
      for (const cleanUp of cleanUps) await cleanUp();
    };
    return { store, other, [Symbol.asyncDispose]: dispose };
  });
});
