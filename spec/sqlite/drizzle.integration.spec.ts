import { join } from "node:path";
import { eq, sql } from "drizzle-orm";
import { type BetterSQLite3Database, drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { firstValueFrom } from "rxjs";
import { openDatabase, TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { long } from "../support/long.js";
import * as schema from "./library/schema.js";
import { clusters, type Members } from "./members.js";
import { bugWith } from "../support/bugs.js";

type Orm = BetterSQLite3Database<typeof schema>;
type Code = (orm: Orm) => unknown;

const { authors, books } = schema;
const migrationsFolder = join(__dirname, "library/drizzle");
const MIGRATIONS = readMigrationFiles({ migrationsFolder }).map(({ sql }) => sql.join(""));

const addAuthor = (orm: Pick<Orm, "insert">, name: string) => orm.insert(authors).values({ name }).run();
const names: Code = (orm) => orm.values(sql`SELECT name FROM authors ORDER BY id`).flat();
const addEmma: Code = (orm) => {
  const authorId = Number(addAuthor(orm, "Austen").lastInsertRowid);
  orm.insert(books).values({ id: "e", name: "Emma", authorId }).run();
};

/** Starts a member that runs any code as a transaction or as a query, one at a time. */
async function open(members: Members, id = "a", migrations = MIGRATIONS) {
  let code: Code;
  const db = await members.start(id, () =>
    openDatabase({
      node: members.nodeOf(id),
      migrations,
      orm: (connection) => drizzle(connection, { schema }),
      transactions: { any: ({ orm }) => code(orm) },
      queries: { any: ({ orm }) => code(orm), names: ({ orm }) => names(orm) },
    }),
  );
  const through = (call: () => Promise<unknown>) => (given: Code) => {
    code = given;
    return call();
  };
  return { db, write: through(() => db.run("any")), read: through(() => db.query("any")) };
}

describe("Drizzle", () => {
  const cluster = clusters();
  const alone = async () => open(await cluster("a"));

  long(it)("gives every member the values of $defaultFn, and of each mode of a column", async () => {
    const members = await cluster("a", "b");
    const [a, b] = await Promise.all([open(members, "a"), open(members, "b")]);
    const given = { name: "Emma", isLent: true, tags: ["novel"], cover: Buffer.from([0, 255]) };
    const book = await a.write((orm) => orm.insert(books).values(given).returning().get());
    expect(book).toMatchObject({
      isLent: true,
      tags: ["novel"],
      id: expect.stringMatching(/^[\da-f-]{36}$/),
      addedAt: expect.any(Date),
      listedAt: expect.stringMatching(/^\d{4}-/),
    });
    for (const { read } of [a, b]) {
      expect(await read((orm) => orm.query.books.findMany({ columns: { cover: false } }).sync())).toEqual([
        { ...(book as object), cover: undefined },
      ]);
      expect(await read((orm) => orm.select().from(books).get()?.cover?.toString("hex"))).toBe("00ff");
    }
  });

  it.each(["write", "read"] as const)("joins equal column names, and follows relations, in a %s", async (kind) => {
    const member = await alone();
    await member.write(addEmma);
    await member.write((orm) => addAuthor(orm, "Bell"));
    const run = member[kind];
    expect(
      await run((orm) => orm.select().from(authors).leftJoin(books, eq(books.authorId, authors.id)).all()),
    ).toMatchObject([
      { authors: { id: 1, name: "Austen" }, books: { id: "e", name: "Emma" } },
      { authors: { id: 2, name: "Bell" }, books: null },
    ]);
    const columns = { name: true } as const;
    expect(await run((orm) => orm.query.authors.findMany({ columns, with: { books: { columns } } }).sync())).toEqual([
      { name: "Austen", books: [{ name: "Emma" }] },
      { name: "Bell", books: [] },
    ]);
    expect(
      await run((orm) => orm.transaction((tx) => tx.query.books.findFirst({ columns, with: { author: true } }).sync())),
    ).toEqual({ name: "Emma", author: { id: 1, name: "Austen" } });
  });

  it("keeps a prepared statement from one call to the next, and wakes a live query", async () => {
    const { db, write } = await alone();
    let insert: { run(values: { name: string }): unknown } | undefined;
    const live = db.follow("names");
    const subscription = live.subscribe();
    expect(await firstValueFrom(live)).toEqual([]);
    for (const [at, name] of ["Austen", "Bell"].entries()) {
      const result = await write((orm) => {
        insert ??= orm
          .insert(authors)
          .values({ name: sql.placeholder("name") })
          .prepare();
        return insert.run({ name });
      });
      expect(result).toEqual({ changes: 1, lastInsertRowid: at + 1 });
    }
    expect(live.value).toEqual(["Austen", "Bell"]);
    subscription.unsubscribe();
    expect(() => insert?.run({ name: "outside" })).toThrow("query");
  });

  it("rolls back only the nested transaction that fails", async () => {
    const { write, read } = await alone();
    await write((orm) => {
      orm.transaction(
        (outer) => {
          addAuthor(outer, "outer");
          expect(() => outer.transaction((inner) => [addAuthor(inner, "undone"), inner.rollback()])).toThrow(
            "Rollback",
          );
          outer.transaction((inner) => addAuthor(inner, "inner"));
        },
        { behavior: "immediate" },
      );
      expect(() => orm.transaction((tx) => [addAuthor(tx, "twice"), addAuthor(tx, "twice")])).toThrow("UNIQUE");
      addAuthor(orm, "last");
    });
    const failing = write((orm) => [orm.transaction((tx) => addAuthor(tx, "finished")), addAuthor(orm, "last")]);
    await expect(failing).rejects.toThrow(TransactionRefusedError);
    expect(await read(names)).toEqual(["outer", "inner", "last"]);
  });

  it.each<[string, Code, string]>([
    ["returns a statement without run()", (orm) => orm.insert(authors).values({ name: "Bell" }), "run()"],
    ["returns one from a nested transaction", (orm) => void orm.transaction((tx) => tx.delete(authors)), "run()"],
    ["awaits a statement", async (orm) => await orm.insert(authors).values({ name: "Bell" }), "async"],
    [
      "has an async nested transaction",
      (orm) => orm.transaction(async (tx) => await tx.delete(authors)),
      "synchronous",
    ],
  ])("refuses a transaction that %s", async (_, code, advice) => {
    const { write, read } = await alone();
    const refused = write((orm) => {
      addAuthor(orm, "Austen");
      return code(orm);
    });
    await expect(refused).rejects.toThrow(TransactionRefusedError);
    await expect(refused).rejects.toMatchObject(bugWith(advice));
    expect(await read(names)).toEqual([]);
  });

  it("refuses a query that writes, or that lacks all()", async () => {
    const { read } = await alone();
    await expect(read((orm) => addAuthor(orm, "Austen"))).rejects.toThrow("query");
    await expect(read((orm) => orm.select().from(authors))).rejects.toThrow("all()");
    expect(await read(names)).toEqual([]);
  });

  it("keeps the children of a table that drizzle-kit rebuilds, and their foreign key", async () => {
    expect(MIGRATIONS[1]).toContain("DROP TABLE `authors`");
    const members = await cluster("a");
    await (await open(members, "a", MIGRATIONS.slice(0, 1))).write(addEmma);
    const { write, read } = await open(members);
    const titles: Code = (orm) => orm.select({ name: books.name }).from(books).all();
    expect(await read(titles)).toEqual([{ name: "Emma" }]);
    await expect(write((orm) => addAuthor(orm, null as never))).rejects.toMatchObject(bugWith("NOT NULL"));
    await write((orm) => orm.delete(authors).run());
    expect(await read(titles)).toEqual([]);
  });
});
