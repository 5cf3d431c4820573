import { readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, take, toArray } from "rxjs";
import { FatalError } from "../../lib/index.js";
import { restoreBackup } from "../../lib/ops/recovery/index.js";
import { long } from "../support/long.js";
import { when } from "../support/served-store.js";
import { unpack } from "../support/tar.js";
import { openSqlite as openExample } from "./example-0.1.0/database.js";
import { notes, PROGRAM } from "./example-0.1.0/program.js";
import { clusters, dropLog, lead, type Members, PATIENT, until } from "./members.js";
import { describeWithSqlite, scratchDirectories } from "./support.js";

const upgraded = (text: string) => ({ ...PROGRAM, migrations: [...PROGRAM.migrations, text] });
const copyOn = (members: Members, id: string, program = PROGRAM) =>
  members.start(id, () => openExample({ ...program, node: members.nodeOf(id) }));

describeWithSqlite("the SQLite example of rxraft 0.1.0", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];

  it.each(["stopped", "crashed", "only-log", "backup"])(
    "has stored data that opens with the import, and keeps its rules until a migration: %s",
    async (name) => {
      const [members, directory] = [await cluster("a"), emptyDirectory()];
      unpack(join(__dirname, "example-0.1.0/data.tar.gz"), directory);
      const expected = (JSON.parse(readFileSync(join(directory, "expected.json"), "utf8")) as never)[name];
      const { id, peers, dataDir } = members.nodeOf("a");
      if (name === "backup") await restoreBackup(join(directory, name), { id, peers, dataDir, confirm: () => true });
      else renameSync(join(directory, name), dataDir);

      const db = await members.open("a", PROGRAM);
      expect([await db.read(notes), db.state.value]).toEqual([expected, { version: 2 }]);
      await db.run("starNew", "three");
      await expect(db.run("stamp")).rejects.toThrow("current_timestamp differs between nodes");
      await expect(db.run("insist", "four")).rejects.toThrow("could undo other callers' transactions");

      const migrated = await members.open("a", upgraded(""));
      await migrated.migrate(3);
      expect((await migrated.read(notes)).at(-1)).toMatchObject({ text: "three", stars: 5 });
      await expect(migrated.run("starNew", "five")).rejects.toThrow("last_insert_rowid() differs");
      await migrated.run("stamp");
      await migrated.run("insist", "four");
    },
  );

  it("keeps its rules if the first logged migration is refused", async () => {
    const members = await cluster("a");
    await (await copyOn(members, "a")).run("starNew", "one");
    const db = await members.open("a", upgraded("SELECT last_insert_rowid()"));
    await expect(db.migrate(3)).rejects.toThrow("last_insert_rowid() differs");
    await db.run("starNew", "two");
    expect(await db.read(notes)).toMatchObject([{ stars: 5 }, { stars: 5 }]);
  });

  long(it)("shares a cluster with the import: each reads the other's entries, results and copies", async () => {
    const members = await cluster("a", "b", "c");
    const [first, b] = await Promise.all([copyOn(members, "a"), copyOn(members, "b"), copyOn(members, "c")]);
    await first.run("starNew", "one");
    const a = await members.open("a", PROGRAM);
    expect([await a.run("add", "two"), await b.run("add", "three")]).toEqual([2, 3]);
    await expect(a.run("add", "one")).rejects.toThrow("UNIQUE");
    const rows = await a.read(notes);

    for (const [sender, openC] of [
      [a, () => copyOn(members, "c")],
      [b, () => members.open("c", PROGRAM)],
    ] as const) {
      await lead(sender);
      await dropLog(sender);
      await members.wipe("c");
      const c = await openC();
      await until(c, ({ role, counters }) => role === "follower" && counters.snapshotsReceived > 0);
      await c.run("add", "one").catch(() => undefined);
      expect(await firstValueFrom(c.live(notes))).toEqual(rows);
    }
  });

  long(it)("holds a logged migration back while it runs on a member, and stops at it afterwards", async () => {
    const members = await cluster("a", "b");
    const [first] = await Promise.all([copyOn(members, "a"), copyOn(members, "b", upgraded(""))]);
    await first.run("starNew", "one");
    const a = await members.open("a", upgraded(""));
    const versions = firstValueFrom(a.state.pipe(take(2), toArray()));
    await lead(a);
    let diagnosis = "";
    while (!diagnosis.includes("did not report"))
      diagnosis = await a.migrate(3, { timeoutMs: 200 }).then(() => "did not report, and migrated", String);
    expect(diagnosis).toMatch("b did not report it; upgrade or start each of them, with rxraft/sqlite");
    await a.run("starNew", "two");

    await (await members.open("b", upgraded(""))).migrate(3, PATIENT);
    expect(await versions).toEqual([{ version: 2 }, { version: 3 }]);

    const back = await copyOn(members, "b", upgraded(""));
    const failed = when(back.node.serverMetrics, () => false).catch((error: unknown) => error);
    back.run("add", "three").catch(() => undefined);
    expect(await failed).toBeInstanceOf(FatalError);
    expect(String(await failed)).toMatch("this_database_needs_openSqlite_of_rxraft");
  });
});
