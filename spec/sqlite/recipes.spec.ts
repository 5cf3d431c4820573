/** The recipes of docs/guides/sqlite.md and docs/recipes/rename-a-column.md. */
import type { Sql, TransactionContext } from "../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { readDocuments, rowsUnder } from "../package/docs/markdown.js";
import { long } from "../support/long.js";
import { execute, NOTES, PROGRAM, texts } from "./databases.js";

describe("the manual's recipes for SQL", () => {
  long(it)("rename a column while old and new members write and read, and keep its constraints", async () => {
    const steps = rowsUnder(readDocuments(), "| deployment | its migration | its code writes | its code reads |");
    const migrations = ["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL UNIQUE)"];
    const release = (written: string, read: string) => ({
      migrations: [...migrations],
      transactions: {
        add(context: TransactionContext, text: string) {
          execute(context, `INSERT INTO notes (${written}) VALUES (${written.replaceAll(/\w+/g, `'${text}'`)})`);
          return execute(context, `SELECT ${read} AS text FROM notes ORDER BY id`);
        },
      },
    });
    await using test = await openTestDatabases(release("text", "text"));
    const rows: { text: string }[] = [];
    for (const step of steps) {
      const [, migration = "", written = "", read = ""] = step.map((cell) => cell.replaceAll("`", ""));
      if (migration !== "none") migrations.push(migration);
      for (const id of ["a", "b", "c"]) {
        await test.restart(id, release(written, read));
        for (const db of test.members) {
          const text = `note ${rows.length}`;
          rows.push({ text });
          expect(await db.run("add", text)).toEqual(rows);
        }
      }
    }
    const db = test.member("a");
    expect(await db.read((sql) => sql`SELECT * FROM notes WHERE id = 1`)).toEqual([{ id: 1, title: "note 0" }]);
    await expect(db.run("add", "note 0")).rejects.toThrow("UNIQUE constraint failed: notes.title");
  });

  const TRIGGER = "CREATE TRIGGER shout AFTER INSERT ON notes BEGIN UPDATE notes SET text = upper(text); END";
  const REBUILD = `${NOTES.replace("notes", "next")}; INSERT INTO next SELECT * FROM notes; DROP TABLE notes; ALTER TABLE next RENAME TO notes`;
  it("keep a trigger that a table rebuild creates again", async () => {
    const migrations = [NOTES, TRIGGER, `${REBUILD}; ${TRIGGER}`];
    await using test = await openTestDatabases({ ...PROGRAM, migrations, ids: ["a"] });
    await test.member("a").run("add", "tea");
    expect(await test.member("a").read(texts)).toEqual(["TEA"]);
  });

  it("find the rows of a list, also of an empty one", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const db = test.member("a");
    const among = (ids: readonly number[]) => (sql: Sql) =>
      sql`SELECT * FROM notes WHERE id IN (SELECT value FROM json_each(${JSON.stringify(ids)}))`;
    for (const text of ["one", "two", "three"]) await db.run("add", text);
    expect(await db.read(among([1, 3, 7]))).toMatchObject([{ text: "one" }, { text: "three" }]);
    expect(await db.read(among([]))).toEqual([]);
    await db.run("execute", "DELETE FROM notes WHERE id IN (SELECT value FROM json_each('[1,3]'))");
    expect(await db.read(texts)).toEqual(["two"]);
  });
});
