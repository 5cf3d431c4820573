import { and, between, count, desc, eq, inArray, relations } from "drizzle-orm";
import { type BetterSQLite3Database, drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { firstValueFrom, type Observable } from "rxjs";
import * as shop from "../../../examples/orders/schema.js";
import { pipeTransitions } from "../../../lib/index.js";
import type { QueryContext, TransactionContext } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";

// An import would check the example's types with other compiler options than its own.
const { transactions } = jest.requireActual<{
  transactions: Record<"place" | "pay" | "purge", (context: unknown, argument?: string) => shop.Order>;
}>("../../../examples/orders/orders.js");
const { withPrepared } = jest.requireActual<{ withPrepared: <T>(orm: T) => T }>("../../../examples/orders/prepared.js");

const users = sqliteTable("users", { name: text().primaryKey() });
const posts = sqliteTable("posts", { id: integer().primaryKey(), author: text(), likes: integer().default(0) });
const schema = {
  users,
  posts,
  ofUsers: relations(users, ({ many }) => ({ posts: many(posts) })),
  ofPosts: relations(posts, ({ one }) => ({ user: one(users, { fields: [posts.author], references: [users.name] }) })),
};
const TABLES = `
  CREATE TABLE users (name TEXT PRIMARY KEY);
  CREATE TABLE posts (id INTEGER PRIMARY KEY AUTOINCREMENT, author TEXT REFERENCES users, likes INTEGER);
  CREATE TABLE comments (post REFERENCES posts ON DELETE CASCADE);
  INSERT INTO users VALUES ('ada'), ('bob'), ('eve');
  INSERT INTO posts VALUES (1, 'ada', 0), (2, 'bob', 0), (3, 'eve', 0)`;
const NAMES = ["ada", "bob", "eve"];

type Orm = BetterSQLite3Database<typeof schema>;
type Read = (orm: Orm, name: string) => unknown;
type Write = (orm: Orm) => { run(): unknown };

const own: Read = (orm, name) =>
  orm.select().from(posts).where(eq(posts.author, name)).orderBy(desc(posts.id)).limit(9).all();
const insert: Write = (orm) => orm.insert(posts).values({ author: "ada" }).returning();
const insertMany =
  (length: number): Write =>
  (orm) =>
    orm.insert(posts).values(Array.from({ length }, () => ({ author: "ada" })));
const followAll = (streams: Observable<unknown>[]) =>
  Promise.all(streams.map((each) => (each.subscribe(), firstValueFrom(each))));

/** Follows each name on a member and by a client. Expects that the write runs both queries of these names, and no others. */
async function expectRuns(read: Read, write: Write, names: string[], pureQueries = true): Promise<void> {
  const runs: string[] = [];
  await using test = await openTestDatabases({
    ids: ["a"],
    migrations: [TABLES],
    orm: (connection) => drizzle(connection, { schema }),
    transactions: { write: ({ orm }: TransactionContext<Orm>) => void write(orm).run() },
    queries: { read: ({ orm }: QueryContext<Orm>, name: string) => (runs.push(name), read(orm, name)) },
    pureQueries,
  });
  const [db, client] = [test.member("a"), await test.connect()];
  const streams = NAMES.flatMap((name) => [db.follow("read", name), client.follow("read", name)]);
  await followAll(streams);
  runs.length = 0;
  await db.run("write");
  await test.advance(3_000); // no query runs in the background either
  expect(runs.toSorted()).toEqual(names.flatMap((name) => [name, name]));
  const answers = await Promise.all(NAMES.map((name) => db.query("read", name)));
  expect(streams.map(({ value }) => value)).toEqual(answers.flatMap((answer) => [answer, answer]));
}

describe("with pureQueries, a write runs only the followed queries of its rows", () => {
  it.each<[string, Read]>([
    [
      "several conditions",
      (orm, name) =>
        orm
          .select()
          .from(posts)
          .where(and(eq(posts.likes, 0), between(posts.id, 1, 9), eq(posts.author, name)))
          .all(),
    ],
    [
      "a list",
      (orm, name) =>
        orm
          .select({ count: count() })
          .from(posts)
          .where(inArray(posts.author, [name, "nobody"]))
          .get(),
    ],
    [
      "a join",
      (orm, name) =>
        orm.select().from(users).leftJoin(posts, eq(posts.author, users.name)).where(eq(users.name, name)).all(),
    ],
    [
      "a relation to one",
      (orm, name) => orm.query.posts.findMany({ where: eq(posts.author, name), with: { user: true } }).sync(),
    ],
    [
      "a relation to many",
      (orm, name) => orm.query.users.findFirst({ where: eq(users.name, name), with: { posts: { limit: 5 } } }).sync(),
    ],
  ])("if they have %s", (_, read) => expectRuns(read, insert, ["ada"]));

  it.each<[string, Write, string[]]>([
    ["inserts a row", insert, ["ada"]],
    ["inserts 256 rows", insertMany(256), ["ada"]],
    ["inserts nothing", (orm) => orm.insert(posts).values({ id: 1 }).onConflictDoNothing(), []],
    ["moves a row", (orm) => orm.update(posts).set({ author: "bob" }).where(eq(posts.id, 1)), ["ada", "bob"]],
    ["deletes a row with a cascade", (orm) => orm.delete(posts).where(eq(posts.id, 2)), ["bob"]],
    [
      "is an upsert",
      (orm) =>
        orm
          .insert(posts)
          .values({ id: 1 })
          .onConflictDoUpdate({ target: posts.id, set: { author: "eve" } }),
      ["ada", "eve"],
    ],
  ])("if it %s", (_, write, names) => expectRuns(own, write, names));

  it("but all of its table if it has more than 256 rows", () => expectRuns(own, insertMany(257), NAMES));

  it("but all that filter by more than 256 values", async () => {
    const others = Array.from({ length: 256 }, (_, at) => `user ${at}`);
    const read: Read = (orm, name) =>
      orm
        .select()
        .from(posts)
        .where(inArray(posts.author, [name, ...others]))
        .all();
    await expectRuns(read, insert, NAMES);
  });

  long(
    it.each([
      [1_024, ["ada"]],
      [1_025, NAMES],
    ]),
  )("unless their statements together filter by more than 1,024 values: %i", async (length, names) => {
    const read: Read = (orm, name) => Array.from({ length }, (_, at) => own(orm, at === 0 ? name : `user ${at}`));
    await expectRuns(read, insert, names);
  });

  it.each([
    [4_096, []],
    [4_097, NAMES],
  ])("unless a filtered column has more than 4,096 bytes: %i", async (bytes, names) => {
    const read: Read = (orm, name) => orm.select().from(users).where(eq(users.name, name)).all();
    await expectRuns(read, (orm) => orm.insert(users).values({ name: "x".repeat(bytes) }), names);
  });

  it("but all without the option", () => expectRuns(own, insert, NAMES, false));

  it("in the orders service, beside its pipe", async () => {
    const runs: string[] = [];
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations: readMigrationFiles({ migrationsFolder: "examples/orders/drizzle" }).map(({ sql }) => sql.join("")),
      orm: (connection) => withPrepared(drizzle(connection, { schema: shop })),
      transactions,
      queries: {
        mine({ orm, user }: QueryContext<BetterSQLite3Database<typeof shop>>) {
          runs.push(user);
          return orm.select({ status: shop.orders.status }).from(shop.orders).where(eq(shop.orders.user, user)).all();
        },
      },
      pureQueries: true,
    });
    const [db, consume] = [test.member("a"), jest.fn()];
    const lists = NAMES.map((user) => db.follow("mine", undefined, { user }));
    await followAll(lists);
    runs.length = 0;
    const { value: order } = await db.dispatch(["place", "tea"], { user: "ada" });
    await pipeTransitions(db, "webhook", consume).started;
    await db.dispatch(["pay", order.id], { user: "ada" });
    await db.dispatch(["place", "milk"], { user: "bob" });
    await test.advance(16 * 60_000);
    expect(lists.map(({ value }) => value)).toEqual([[{ status: "paid" }], [{ status: "cancelled" }], []]);
    await test.advance(31 * 24 * 3_600_000);
    await db.run("purge");
    expect(lists[1]?.value).toEqual([]);
    expect(runs).toEqual(["ada", "ada", "bob", "bob", "bob"]);
    expect(consume).toHaveBeenCalled();
  });
});
