import Database from "better-sqlite3";
import { filter, firstValueFrom, ReplaySubject } from "rxjs";
import { DivergedError, ofType, type RaftEvent, StorageError } from "../../../lib/index.js";
import { TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { internalsOf } from "../../../lib/events/internals.js";
import { ProblemReporter } from "../../../lib/events/problems/reporter.js";
import { Gate } from "../../../lib/store/reducer/gate.js";
import { clusters, type Context, lead, PATIENT, until } from "../members.js";
import { describeWithSqlite } from "../support.js";
import { long } from "../../support/long.js";
import { add, failureOf, NOTES, PROGRAM, texts } from "../databases.js";

function reported() {
  const reporter = new ReplaySubject<RaftEvent>();
  const delayed = (part: string) =>
    firstValueFrom(
      reporter.pipe(
        ofType("ChangeoverDelayed"),
        filter(({ message }) => message.includes(part)),
      ),
    );
  return { reporter, delayed, changed: () => firstValueFrom(reporter.pipe(ofType("ChangedOver"))) };
}

describeWithSqlite("a cluster of openSqlite", () => {
  const cluster = clusters();

  it("changes over under writes once every member runs openDatabase; until then, a member can go back", async () => {
    const members = await cluster("a", "b", "c");
    const [, b] = await members.openAll(PROGRAM);
    const first = await b.dispatch(["add", "0"], { key: "k" });
    const { reporter, delayed, changed } = reported();
    const raise = jest.spyOn(ProblemReporter.prototype, "raise");
    const clear = jest.spyOn(ProblemReporter.prototype, "clear");
    const a = await members.database("a", PROGRAM, { reporter });
    await lead(a);
    await delayed("it waits for b, c;");
    // On this real clock, the problem would be listed only after minutes.
    expect(raise).toHaveBeenCalledWith("migrationWaits", {
      change: "changeover",
      condition: "b, c to run openDatabase",
    });
    clear.mockClear();
    const written = ["0"];
    let isWriting = true;
    const write = async () => {
      while (isWriting) await a.run("add", `${written.push(`${written.length}`) - 1}`);
    };
    const writing = write();
    await (await members.database("b", PROGRAM)).read();
    await (await members.open("b", PROGRAM)).read();
    for (const id of ["b", "c"]) await (await members.database(id, PROGRAM)).read();
    expect((await changed()).index).toBeGreaterThan(first.index);
    isWriting = false;
    await writing;
    const ofA = clear.mock.calls.filter((_, call) => clear.mock.contexts[call] === internalsOf(a).problems);
    expect(ofA).toContainEqual(["migrationWaits", "changeover"]);
    for (const spy of [raise, clear]) spy.mockRestore();

    await members.wipe("c");
    const c = await members.database("c", { migrations: [NOTES], transactions: {} });
    for (const db of [a, c]) expect(await db.read(texts)).toEqual(written);
    expect(await a.dispatch(["add", "0"], { key: "k" })).toEqual(first);
    const refused = members.open("c", PROGRAM);
    await expect(refused).rejects.toThrow(StorageError);
    await expect(refused).rejects.toThrow("has switched to openDatabase");
  });

  long(it)("does not change over while its members differ", async () => {
    const members = await cluster("a", "b");
    const [a, b] = await members.openAll(PROGRAM);
    await a.run("add", "one");
    await b.read();
    await members.stop("a", "b");
    new Database(members.fileOf("b")).exec("DELETE FROM notes").close();
    const { reporter, delayed } = reported();
    await Promise.all([members.database("a", PROGRAM, { reporter }), members.database("b", PROGRAM)]);
    await delayed("the members differ");
    expect(await (await members.open("a", PROGRAM)).read(texts)).toEqual(["one"]);
  });

  long(it)("stops serving on a member whose new code has missed a column, also after a restart", async () => {
    const members = await cluster("a", "b", "c");
    const [old, b] = await members.openAll(PROGRAM);
    await old.run("add", "first");
    const next = {
      migrations: [NOTES, "ALTER TABLE notes ADD colour"],
      transactions: {
        ...PROGRAM.transactions,
        add: ({ sql }: Context, text: string) => sql`INSERT INTO notes (text, colour) VALUES (${text}, NULL)`,
      },
    };
    const a = await members.open("a", next);
    await expect(a.run("execute", "INSERT INTO notes (id) VALUES (1)")).rejects.toThrow("UNIQUE");
    expect(await a.read(texts)).toEqual(["first"]);
    await b.run("add", "second");
    await expect(a.read(texts)).rejects.toThrow(DivergedError);
    await expect(a.run("add", "third")).rejects.toThrow(DivergedError);
    await until(b, ({ comparison }) => comparison?.verdict === "differ");
    await expect((await members.open("a", next)).read(texts)).rejects.toThrow(DivergedError);
  });

  long(it)("serves again once a comparison finds such a member equal", async () => {
    const members = await cluster("a", "b");
    const [old, b] = await members.openAll(PROGRAM);
    await old.migrate(1);
    const a = await members.open("a", { migrations: [NOTES, ""], transactions: { add }, since: { add: 2 } });
    const doubted = failureOf(firstValueFrom(a.live(texts).pipe(filter((rows) => rows.length > 0))));
    const { index } = await b.dispatch(["add", "one"]);
    expect(await doubted).toBeInstanceOf(DivergedError);
    await until(a, ({ comparison }) => (comparison?.equalIndex ?? 0) >= index);
    expect(await a.read(texts)).toEqual(["one"]);
  });

  long(it)("goes on while a member is down, if the others have refused a call alike", async () => {
    const members = await cluster("a", "b", "c");
    await (await members.openAll(PROGRAM))[0].run("add", "first");
    await members.stop("a", "b", "c");
    const next = { ...PROGRAM, migrations: [NOTES, "CREATE TABLE tags (name)"] };
    const [a] = await Promise.all([members.open("a", next), members.open("b", next)]);
    await expect(a.run("execute", "INSERT INTO tags VALUES (1)")).rejects.toThrow(TransactionRefusedError);
    expect(await a.run("add", "second")).toBe(2);
  });

  long(it)(
    "holds a doubtful refusal for the whole time of its call, if the comparison outlasts an attempt",
    async () => {
      const members = await cluster("a", "b");
      await (await members.openAll(PROGRAM))[0].run("add", "first");
      await members.stop("a", "b");
      const next = { ...PROGRAM, migrations: [NOTES, "CREATE TABLE tags (name)"] };
      const [a] = await Promise.all([members.open("a", next), members.open("b", PROGRAM)]);
      const pass = jest.spyOn(Gate.prototype, "pass");
      await expect(a.run("execute", "INSERT INTO tags VALUES (1)")).rejects.toThrow(TransactionRefusedError);
      const [, limits] = pass.mock.calls.at(-1) ?? [];
      pass.mockRestore();
      expect(limits?.timeoutMs).toBeGreaterThan(PATIENT.timeoutMs / 2);
    },
  );

  long(it)(
    "serves old calls during a changeover that also brings a migration, and begins that afterwards",
    async () => {
      const members = await cluster("a", "b");
      await (await members.openAll(PROGRAM))[0].migrate(1);
      const next = { ...PROGRAM, migrations: [NOTES, "CREATE TABLE tags (name)"], since: { execute: 2 } };
      const a = await members.database("a", next);
      const tagged = a.run("execute", "INSERT INTO tags VALUES (1) RETURNING name");
      await a.run("add", "old");
      expect([await a.read(texts), a.state.value]).toEqual([["old"], { version: 1 }]);
      await members.database("b", next);
      expect(await tagged).toEqual([{ name: 1 }]);
    },
  );

  it("warns once of each thing that only openDatabase gets right", async () => {
    const db = await (
      await cluster("a")
    ).open("a", {
      migrations: [
        "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, at DEFAULT (datetime('now')))",
        "CREATE VIRTUAL TABLE taxis USING rtree(id, x0, x1)",
      ],
      transactions: { look: ({ sql }) => sql`SELECT 9007199254740993 WHERE ${1} AND 'C:\uploads'` },
    });
    await db.run("look");
    await db.run("look");
    const hazards = ["'now' in datetime", "AUTOINCREMENT", "R*Tree", "invalid escape", "above 2^53"];
    expect(cluster.warnings).toEqual(hazards.map((hazard) => expect.stringContaining(hazard) as unknown));
  });
});
