import { type BetterSQLite3Database, drizzle } from "drizzle-orm/better-sqlite3";
import { expectTypeOf } from "expect-type";
import { connect, type RemoteStore, type Store, type StoreOf } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import {
  d1Of,
  type DatabaseOptions,
  type DatabaseStore,
  type DatabaseTransactions,
  openDatabase,
  type QueryContext,
  type TransactionContext,
} from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import * as schema from "../../sqlite/library/schema.js";

type Orm = BetterSQLite3Database<typeof schema>;
type Author = typeof schema.authors.$inferSelect;

const { authors } = schema;
const common = { node: { id: "a", dataDir: "data" }, migrations: [] };
const transactions = {
  add: ({ orm }: TransactionContext<Orm>, name: string) => orm.insert(authors).values({ name }).returning().get(),
  time: ({ now }: TransactionContext) => now,
};
const queries = { all: ({ orm }: QueryContext<Orm>) => orm.query.authors.findMany().sync() };
type Library = DatabaseStore<typeof transactions, typeof queries>;

// The compiler is the test.
describe("openDatabase", () => {
  it("infers inline transactions and queries", () => {
    const _program = async () => {
      const db = await openDatabase({
        ...common,
        transactions: { add: ({ sql }, name: string) => sql<Author>`${name}`, who: ({ client }) => client },
        queries: { me: ({ user }) => user },
      });
      // @ts-expect-error -- the argument is a text
      await db.run("add", 1);
      // @ts-expect-error -- there is no such transaction
      await db.run("typo");
      return [await db.run("add", "Bell"), await db.run("who"), await db.query("me")] as const;
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<readonly [Author[], number, string]>();
  });

  it("gives them the type of the ORM", () => {
    const _program = async () => {
      const db = await openDatabase({
        ...common,
        orm: (connection) => drizzle(connection, { schema }),
        transactions: { add: ({ orm }, name: string) => orm.insert(authors).values({ name }).returning().get() },
        queries: { all: ({ orm }) => orm.query.authors.findMany().sync() },
      });
      return [await db.run("add", "Bell"), await db.query("all")] as const;
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<readonly [Author, Author[]]>();
  });

  it("takes those that are declared elsewhere", () => {
    const _with = () =>
      openDatabase({ ...common, orm: (connection) => drizzle(connection, { schema }), transactions, queries });
    const _without = async () =>
      (await openDatabase({ ...common, transactions: { time: transactions.time } })).run("time");
    const _typed = (options: DatabaseOptions<typeof transactions, typeof queries, Orm>) => openDatabase(options);
    // @ts-expect-error -- `add` needs another ORM
    expectTypeOf(() => openDatabase({ ...common, orm: () => "other", transactions })).toBeFunction();
    expectTypeOf(_with).returns.resolves.toEqualTypeOf<Library>();
    expectTypeOf(_typed).returns.resolves.toEqualTypeOf<Library>();
    expectTypeOf(_without).returns.resolves.toEqualTypeOf<number>();
  });

  it("needs no transactions", () => {
    const _program = async () => {
      const db = await openDatabase({ ...common, orm: () => 7, queries: { seven: ({ orm }) => orm } });
      await d1Of(db).exec("");
      return db.query("seven");
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<number>();
  });

  it("takes generic and untyped transactions", () => {
    const _generic = <T extends DatabaseTransactions, Q>(options: DatabaseOptions<T, Q>) => openDatabase(options);
    const _untyped = async (): Promise<unknown> =>
      (await openDatabase({ ...common, transactions: JSON.parse("") })).run("add", 1);
    expectTypeOf([_generic, _untyped]).items.toBeFunction();
  });
});

describe("a dispatch with a key has the result of its transaction", () => {
  const key = "k";

  it("on a member", () => {
    const _program = async (db: Library) => {
      // @ts-expect-error -- the argument is missing
      await db.dispatch(["add"], { key });
      return [(await db.dispatch(["add", "Bell"], { key })).value, (await db.dispatch(["time"])).value] as const;
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<readonly [Author, number]>();
  });

  it("on a client", () => {
    const _program = async (db: Library) => {
      const _handler = storeHandler(db, { authorize: () => "write" });
      const client: StoreOf<typeof _handler> = await connect("/store");
      expectTypeOf(client).toExtend<Store<{ readonly version: number }, ["time"], Author | number>>();
      // @ts-expect-error -- the argument is a text
      await client.dispatch(["add", 1], { key });
      return [(await client.dispatch(["add", "Bell"], { key })).value, await client.query("all")] as const;
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<readonly [Author, Author[]]>();
  });

  it("on a client of a test cluster", () => {
    const _program = async () => {
      const cluster = await openTestDatabases({
        migrations: [],
        orm: (connection) => drizzle(connection, { schema }),
        transactions,
      });
      return (await (await cluster.connect()).dispatch(["add", "Bell"], { key, token: "ann" })).value;
    };
    expectTypeOf(_program).returns.resolves.toEqualTypeOf<Author>();
  });

  it("and other clients keep the dispatch of every store, with the option token", () => {
    expectTypeOf<RemoteStore<number, string>["dispatch"]>().toExtend<Store<number, string>["dispatch"]>();
    expectTypeOf<Store<number, string>["dispatch"]>().toExtend<RemoteStore<number, string>["dispatch"]>();
    expectTypeOf<RemoteStore<number, string>["dispatch"]>().toBeCallableWith("add", { token: "ann" });
  });
});
