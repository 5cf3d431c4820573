import { readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, ReplaySubject } from "rxjs";
import { ofType, type RaftEvent, StorageError } from "../../../lib/index.js";
import { TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { restoreBackup } from "../../../lib/ops/recovery/index.js";
import { LegacyMachine } from "../../../lib/sqlite/legacy/machine.js";
import { unpack } from "../../support/tar.js";
import { notes, PROGRAM } from "../example-0.1.0/program.js";
import { clusters } from "../members.js";
import { scratchDirectories } from "../support.js";
import { bugWith } from "../../support/bugs.js";

describe("the data of the SQLite example of rxraft 0.1.0", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];
  afterEach(() => jest.restoreAllMocks());

  /** A stopped member `a` with that data, and the rows that it has acknowledged. */
  async function stored(name: string) {
    const [members, directory] = [await cluster("a"), emptyDirectory()];
    unpack(join(__dirname, "../example-0.1.0/data.tar.gz"), directory);
    const expected = JSON.parse(readFileSync(join(directory, "expected.json"), "utf8")) as Record<string, unknown>;
    const { id, peers, dataDir } = members.nodeOf("a");
    if (name === "backup") await restoreBackup(join(directory, name), { id, peers, dataDir, confirm: () => true });
    else renameSync(join(directory, name), dataDir);
    return { members, rows: expected[name] };
  }

  it.each(["stopped", "crashed", "only-log", "backup"])(
    "opens whole, takes calls by the rules of openDatabase, and migrates: %s",
    async (name) => {
      const { members, rows } = await stored(name);
      const db = await members.open("a", PROGRAM);
      expect([await db.read(notes), db.state.value]).toEqual([rows, { version: 2 }]);
      await db.run("insist", "three");
      const starred = db.run("starNew", "four");
      await expect(starred).rejects.toThrow(TransactionRefusedError);
      await expect(starred).rejects.toMatchObject(bugWith("last_insert_rowid() differs"));
      await db.run("stamp");
      const written = await db.read(notes);
      expect(written.at(-1)).toMatchObject({ text: "three", at: expect.stringMatching(/^\d{4}-/) });

      const migrated = await members.open("a", { ...PROGRAM, migrations: [...PROGRAM.migrations, ""] });
      await migrated.migrate(3);
      expect(await migrated.read(notes)).toEqual(written);
    },
  );

  it("has calls without a logged outcome, so `actions()` fails once a snapshot covers them", async () => {
    const { members } = await stored("only-log");
    const replayed = await members.open("a", PROGRAM);
    await replayed.run("stamp");
    const { index } = await firstValueFrom(replayed.actions({ from: 1 }));
    await replayed.node.takeSnapshot();
    const first = firstValueFrom((await members.open("a", PROGRAM)).actions({ from: index }));
    await expect(first).rejects.toThrow(StorageError);
    await expect(first).rejects.toThrow("were refused");
  });

  it("needs the old rules up to the changeover, and no longer after the next restart", async () => {
    const { members, rows } = await stored("only-log");
    const connect = jest.spyOn(LegacyMachine.prototype, "connect");
    const reporter = new ReplaySubject<RaftEvent>();
    const changing = await members.open("a", PROGRAM, { reporter });
    await firstValueFrom(reporter.pipe(ofType("ChangedOver")));
    await changing.node.takeSnapshot();
    expect(connect).toHaveBeenCalled();

    await members.stop("a");
    connect.mockClear();
    const changed = await members.open("a", { migrations: PROGRAM.migrations, transactions: {} });
    expect(await changed.read(notes)).toEqual(rows);
    expect(connect).not.toHaveBeenCalled();
  });
});
