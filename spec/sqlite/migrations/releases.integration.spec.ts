import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import { ConfigError, DivergedError, ofType, OutdatedError } from "../../../lib/index.js";
import { Readiness } from "../../../lib/ops/http/status-routes.js";
import { type Sql, type TransactionContext, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { clusters, PATIENT, until } from "../members.js";
import { long } from "../../support/long.js";
import { NOTES, PROGRAM, texts } from "../databases.js";

const NEXT = {
  migrations: [NOTES, "ALTER TABLE notes ADD colour"],
  transactions: {
    add: ({ sql }: TransactionContext, text: string) => sql`INSERT INTO notes (text, colour) VALUES (${text}, 'red')`,
  },
};
const colours = (sql: Sql) =>
  sql<{ colour: unknown }>`SELECT colour FROM notes ORDER BY id`.map(({ colour }) => colour);
const obstacleOf = ({ node }: { node: object }) => new Readiness(node as never, PATIENT.timeoutMs).obstacle();

describe("a release with openDatabase", () => {
  const cluster = clusters();

  long(it)(
    "writes its new column at once beside two old writers, is compared with them, and can be rolled back",
    async () => {
      await using test = await openTestDatabases(PROGRAM);
      const a = await test.restart("a", NEXT);
      await a.run("add", "new");
      for (const id of ["b", "c"]) await test.member(id).run("add", "old");
      const { index } = await a.dispatch(["add", "new"]);
      await until(a, ({ comparison }) => (comparison?.equalIndex ?? 0) >= index);
      await (await test.restart("a", PROGRAM)).run("add", "back");
      for (const db of test.members) expect(await db.read(colours)).toEqual(["red", null, null, "red", null]);
    },
  );

  it("finishes a rollout that waits for each member's readiness, with every row on every member", async () => {
    await using test = await openTestDatabases(PROGRAM);
    for (const id of ["a", "b", "c"]) {
      const db = await test.restart(id, NEXT);
      await test.advance(3_000);
      expect(await obstacleOf(db)).toBeNull();
      await Promise.all(test.members.map((each) => each.run("add", id)));
    }
    for (const db of test.members) expect((await db.read(texts)).join("")).toBe("aaabbbccc");
  });

  it("stops nobody with a migration that fails: its member refuses calls and is not ready, until the data is corrected", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const b = test.member("b");
    for (const text of ["twice", "twice"]) await b.run("add", text);
    const a = await test.restart("a", { ...PROGRAM, migrations: [NOTES, "CREATE UNIQUE INDEX once ON notes (text)"] });
    for (const call of [() => a.run("add", "new"), () => a.read(texts)])
      await expect(call()).rejects.toThrow(ConfigError);
    expect(cluster.warnings).toEqual([expect.stringMatching(/^RXRAFT_MIGRATION_FAILED: migration 2 .*UNIQUE/)]);
    expect(await obstacleOf(a)).toMatch("a migration of this node has failed");
    await expect(a.migrate(2)).rejects.toThrow(TransactionRefusedError);

    await b.run("execute", "DELETE FROM notes WHERE id = 2");
    await a.migrate(2);
    expect([await a.read(texts), await b.read(), await obstacleOf(a)]).toEqual([["twice"], { version: 2 }, null]);
  });

  it("does not start with an edited migration, unless only its comments and white space differ", async () => {
    const members = await cluster("a");
    const open = (text: string) => members.open("a", { ...PROGRAM, migrations: [text] });
    await (await open(NOTES)).run("add", "one");
    await expect(open(NOTES.replace("text", "title"))).rejects.toThrow("has applied other statements as migration 1");
    expect(await (await open(`-- the notes\r\n${NOTES.replaceAll(" ", "\r\n\t")};\r\n`)).read(texts)).toEqual(["one"]);
  });

  it("refuses a database whose own tables are of a newer rxraft", async () => {
    const members = await cluster("a");
    await (await members.open("a", PROGRAM)).migrate(1);
    await members.stop("a");
    new Database(members.fileOf("a")).exec("DROP TRIGGER raft_guard; UPDATE raft SET layout = 3").close();
    await expect(members.open("a", PROGRAM)).rejects.toThrow(OutdatedError);
  });

  async function withWrongMember(node: { compare?: false }) {
    const members = await cluster("a", "b", "c");
    const [a, , c] = await members.openAll(PROGRAM, node);
    await c.run("add", "first");
    await members.stop("c");
    new Database(members.fileOf("c")).exec("DELETE FROM notes").close();
    return { a, c: await members.open("c", PROGRAM, node) };
  }

  long(it)("lets healthy members roll back and report what a member with other rows has logged", async () => {
    const { a, c } = await withWrongMember({ compare: false });
    const diverged = firstValueFrom(a.events.pipe(ofType("TransactionDiverged")));
    const { index } = await c.dispatch(["execute", "INSERT INTO notes VALUES (7, 'half'), (1, 'duplicate')"]);
    expect(await diverged).toMatchObject({ index, message: expect.stringMatching("may have been acknowledged") });
    await a.run("add", "later");
    expect(await a.read(texts)).toEqual(["first", "later"]);
  });

  long(it)("runs no transaction on an outvoted member", async () => {
    const { a, c } = await withWrongMember({});
    await until(c, ({ comparison }) => comparison?.outvoted.includes("c") === true);
    await expect(c.run("add", "wrong")).rejects.toThrow(DivergedError);
    expect(await a.read(texts)).toEqual(["first"]);
  });
});
