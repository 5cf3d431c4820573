import { join } from "node:path";
import Database from "better-sqlite3";
import { eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/d1";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { type Generated, Kysely, SqliteDialect } from "kysely";
import { D1Dialect } from "kysely-d1";
import { d1Of, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import * as schema from "../library/schema.js";

interface Tables {
  authors: { id: Generated<number>; name: string };
}

const { authors, books } = schema;
const migrationsFolder = join(__dirname, "../library/drizzle");
const migrations = readMigrationFiles({ migrationsFolder }).map(({ sql }) => sql.join(""));

describe("Drizzle's driver for D1", () => {
  it("writes each mode of a column, and reads joins and relations, also in a batch", async () => {
    await using test = await openTestDatabases({ migrations });
    const [a, b] = [drizzle(d1Of(test.member("a")), { schema }), drizzle(d1Of(test.member("b")), { schema })];
    const austen = { id: 7, name: "Austen" };
    const emma = {
      id: "e",
      name: "Emma",
      authorId: 7,
      addedAt: new Date(5),
      isLent: true,
      tags: ["old"],
      cover: Buffer.of(0, 255),
    };
    const joinOn = (orm: typeof a) =>
      orm
        .select({ book: books, one: sql`1`, author: authors, year: sql`'y'`.as("2025") })
        .from(books)
        .innerJoin(authors, eq(books.authorId, authors.id));
    const [, , ofWrite] = await a.batch([a.insert(authors).values(austen), a.insert(books).values(emma), joinOn(a)]);
    const [ofRead] = await b.batch([joinOn(b)]);
    for (const rows of [ofWrite, ofRead, await joinOn(b)])
      expect(rows).toMatchObject([{ book: emma, one: 1, author: austen, year: "y" }]);
    expect(await b.query.authors.findFirst({ with: { books: { columns: { name: true } } } })).toEqual({
      ...austen,
      books: [{ name: "Emma" }],
    });
  });

  it("leaves nothing of a failed batch, and refuses transaction() before its first write", async () => {
    await using test = await openTestDatabases({ migrations });
    const orm = drizzle(d1Of(test.member("a")));
    const add = orm.insert(authors).values({ name: "Austen" });
    await expect(orm.batch([add, add])).rejects.toThrow(TransactionRefusedError);
    await expect(orm.transaction(() => add)).rejects.toMatchObject({ cause: expect.any(TransactionRefusedError) });
    expect(await orm.select().from(authors)).toEqual([]);
  });
});

describe("Kysely", () => {
  afterEach(() => jest.restoreAllMocks());

  it("writes, reads and describes the tables through its dialect for D1, and compiles a batch", async () => {
    jest.spyOn(console, "log").mockReturnValue(); // Kysely calls the dialect outdated
    await using test = await openTestDatabases({ migrations });
    const database = d1Of(test.member("a"));
    const kysely = new Kysely<Tables>({ dialect: new D1Dialect({ database }) });
    const add = (name: string) => kysely.insertInto("authors").values({ name });
    expect(await add("Austen").execute()).toEqual([{ insertId: 1n, numInsertedOrUpdatedRows: 1n }]);
    const compiled = [add("Eliot").compile(), kysely.deleteFrom("authors").where("id", "=", 1).compile()];
    await database.batch(compiled.map(({ sql, parameters }) => database.prepare(sql).bind(...parameters)));
    await expect(kysely.transaction().execute(() => add("Woolf").execute())).rejects.toThrow("not supported");
    expect(await kysely.selectFrom("authors").selectAll().execute()).toEqual([{ id: 2, name: "Eliot" }]);
    expect((await kysely.introspection.getTables()).map(({ name }) => name)).toContain("books");
  });

  it("finds the rows through the connection of `orm`, and is told that it can't write there", async () => {
    let kysely!: Kysely<Tables>;
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations: [...migrations, "INSERT INTO authors (name) VALUES ('Austen')"],
      orm: (database) => (kysely = new Kysely({ dialect: new SqliteDialect({ database }) })),
    });
    await test.member("a").read();
    expect(await kysely.selectFrom("authors").select("name").execute()).toEqual([{ name: "Austen" }]);
    await expect(kysely.deleteFrom("authors").execute()).rejects.toThrow("a query can't");
  });
});

describe("the connection of `orm`", () => {
  const TEXTS = ["SELECT * FROM authors", "DELETE FROM authors", "DELETE FROM authors RETURNING id", "SAVEPOINT a"];
  const factsOf = (db: Database.Database) => ({
    states: [db.open, db.inTransaction, db.readonly],
    self: db
      .transaction(function (this: unknown) {
        return this;
      })
      .call("self"),
    statements: TEXTS.map((text) => {
      const statement = db.prepare(text);
      const { reader, readonly, busy, source, database } = statement;
      return [reader, readonly, busy, source, database === db, reader && statement.columns().map(({ name }) => name)];
    }),
  });

  it("has every property of better-sqlite3, with the same values", async () => {
    const real = new Database(":memory:").exec(migrations.join(";"));
    const lacking = (theirs: object, ours: object) => Object.keys(theirs).filter((key) => !(key in ours));
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations,
      orm: (connection: Database.Database) => connection,
      transactions: {
        facts: ({ orm }) => factsOf(orm),
        lacking: ({ orm }) => [...lacking(real, orm), ...lacking(real.prepare("SELECT 1"), orm.prepare("SELECT 1"))],
      },
    });
    expect(await test.member("a").run("facts")).toEqual(real.transaction(factsOf)(real));
    expect(await test.member("a").run("lacking")).toEqual([]);
    real.close();
  });
});
