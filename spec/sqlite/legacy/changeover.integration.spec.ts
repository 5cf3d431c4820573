import { join } from "node:path";
import Database from "better-sqlite3";
import { filter, firstValueFrom, ReplaySubject } from "rxjs";
import { FORMAT } from "../../../lib/core/versions.js";
import {
  ConfigError,
  createRaftNode,
  DivergedError,
  type MemoryDisk,
  MemoryStorage,
  type RaftEvent,
  TimeoutError,
} from "../../../lib/index.js";
import { type DatabaseStore, type Sql, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { openDatabaseIn } from "../../../lib/open/sqlite/open.js";
import { opsHandler } from "../../../lib/ops/http/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { actionCodec } from "../../../lib/sqlite/entries/calls.js";
import { defined } from "../../support/defined.js";
import { earlierDisks, earlierMembers } from "../../support/earlier-members.js";
import { long, longButFirst } from "../../support/long.js";
import { add, NOTES, PROGRAM, texts } from "../databases.js";
import { clusters, PATIENT, until } from "../members.js";
import { scratchDirectories } from "../support.js";
import { VirtualDatabases } from "../virtual-databases.js";

const IDS = ["a", "b", "c"];
const DELETE = "DELETE FROM notes";

/** What `openSqlite` has logged for a first migration, and for two calls of `add`. */
function logOf(migration: string): Uint8Array[] {
  const call = (text: string) => ({ name: "add", args: [text], version: 1, now: 0, seed: text });
  return [
    actionCodec.encode({ type: "plain", format: 3, command: { migration: 1, text: migration } }),
    ...["one", "two"].map((text) => actionCodec.encode({ type: "plain", command: call(text) })),
  ];
}

describe("the data of openSqlite", () => {
  const emptyDirectory = scratchDirectories();
  const cluster = clusters();
  const running = new Map<string, { stop(): Promise<void> }>();
  let world: VirtualDatabases<typeof PROGRAM.transactions>;
  let disks: Map<string, MemoryDisk>;
  let directory: string;
  let events: RaftEvent[];

  function stopped({ migration = NOTES, format = FORMAT, ids = IDS, later = [] as object[] } = {}): void {
    world = new VirtualDatabases();
    world.network.setFaults({ delayMs: [1, 1] });
    disks = earlierDisks(ids, format, [...logOf(migration), ...later.map((entry) => actionCodec.encode(entry))]);
    directory = emptyDirectory();
    events = [];
  }

  function wiringOf(id: string) {
    const peers = Object.fromEntries([...disks.keys()].map((each) => [each, each]));
    const storage = new MemoryStorage(defined(disks.get(id)));
    return { id, peers, storage, transport: world.network.transport(), clock: world.clock, seed: id.charCodeAt(0) };
  }

  async function stop(...ids: string[]): Promise<void> {
    for (const id of ids) {
      await world.drive(running.get(id)?.stop() ?? Promise.resolve());
      running.delete(id);
    }
  }

  async function open(id: string, program: object = PROGRAM): Promise<DatabaseStore<typeof PROGRAM.transactions>> {
    await stop(id);
    const node = { ...wiringOf(id), reporter: (event: RaftEvent) => void events.push(event) };
    const db = await world.drive(openDatabaseIn(join(directory, id), { ...program, node } as never));
    running.set(id, db);
    return db as never;
  }

  /** Stands for a member of `openSqlite`: it votes and applies, but doesn't say that it runs `openDatabase`. */
  async function openOld(id: string) {
    const applied: unknown[] = [];
    const stateMachine = {
      apply: (batch: readonly { command: unknown }[]) => batch.map(({ command }) => void applied.push(command)),
      reset: () => undefined,
      async *snapshot() {},
      restore: () => Promise.resolve(),
    };
    const node = createRaftNode({ ...wiringOf(id), stateMachine });
    await world.drive(node.start());
    running.set(id, node);
    return { node, applied };
  }

  /** The start fails, or the member fails soon after it. */
  async function failureOf(program: object): Promise<never> {
    const db = await open("a", program);
    await world.advance(5_000);
    throw new Error(db.metrics.value.fatalError ?? "the member still runs");
  }

  /** What `rxraft sql` gets for a read, a dry run and a write. */
  async function answersToSql(db: DatabaseStore<typeof PROGRAM.transactions>): Promise<unknown[]> {
    const ops = opsHandler(db, { authorize: () => "admin", sql: "write" });
    const answers = [];
    for (const body of [{ sql: "SELECT text FROM notes" }, { sql: DELETE }, { sql: DELETE, write: true }]) {
      const request = new Request("http://localhost/sql", { method: "POST", body: JSON.stringify(body) });
      answers.push(await (await world.drive(ops.fetch(request))).text());
    }
    return answers;
  }

  /** Restores a backup from before the changeover, as the member a of a new cluster. */
  async function restored(migration = NOTES) {
    stopped({ format: 3, migration });
    const program = { ...PROGRAM, migrations: [migration] };
    const [old] = [await open("a", program), await open("b", program)];
    await world.advance(3_000);
    const file = join(directory, "backup");
    await world.drive(saveBackup(old, file));
    expect(changeovers()).toEqual([]);
    const members = await cluster(...IDS);
    await restoreBackup(file, { id: "a", peers: members.peers, dataDir: members.nodeOf("a").dataDir });
    return members;
  }

  const changeovers = () => events.filter(({ type }) => type === "ChangedOver").map(({ nodeId }) => nodeId);
  const problemsOf = (db: DatabaseStore<typeof PROGRAM.transactions>) =>
    db.metrics.value.problems.filter(({ code }) => code === "upgradeBlocked").map(({ message }) => message);

  afterEach(() => stop(...running.keys()));

  it.each([3, FORMAT])("changes over and takes writes once all members of format %i have started", async (format) => {
    stopped({ format });
    const [a, b] = [await open("a"), await open("b")];
    await world.advance(10_000);
    expect(changeovers()).toEqual([]);
    for (const db of [a, b]) expect(problemsOf(db)).toEqual([expect.stringContaining("waits for c to run")]);

    const c = await open("c");
    await world.drive(b.run("add", "three"));
    for (const db of [a, b, c]) expect(await world.drive(db.read(texts))).toEqual(["one", "two", "three"]);
    await world.advance(1_000);
    expect(changeovers().sort()).toEqual(IDS);
    expect([a, b, c].flatMap(problemsOf)).toEqual([]);
  });

  it("doesn't change over while an old member runs, and says so to callers and operators", async () => {
    stopped();
    const { applied } = await openOld("c");
    const [a, b] = [await open("a"), await open("b")];
    await world.advance(10_000);
    const write = world.drive(a.run("add", "early"));
    await expect(write).rejects.toThrow(TimeoutError);
    await expect(write).rejects.toThrow("waits for c to run this release");
    expect(problemsOf(b)).toEqual(["b takes no writes, because it waits for c to run this release of rxraft."]);
    expect(JSON.stringify(applied)).toMatch(/"one".*"two"/);
    expect(JSON.stringify(applied)).not.toMatch(/changeover|early/);

    await open("c");
    await world.drive(a.run("add", "three"));
    expect(await world.drive(b.read(texts))).toEqual(["one", "two", "three"]);
  });

  it("waits for a learner, also as the sole voter", async () => {
    stopped({ ids: ["a"] });
    const { node } = await openOld("a");
    await world.advance(3_000);
    await world.drive(node.changeMembership({ add: { b: "b" } }));
    const a = await open("a");
    await world.advance(10_000);
    expect([changeovers(), problemsOf(a)]).toEqual([[], [expect.stringContaining("waits for b to run")]]);
  });

  it("changes over once an old member is removed, also if that member knows no formats", async () => {
    stopped({ format: 0 });
    earlierMembers(world.network, "c");
    const [a] = [await open("a"), await open("b")];
    await world.advance(10_000);
    await world.drive(a.node.changeMembership({ remove: ["c"] }));
    await world.drive(a.run("add", "three"));
    expect(await world.drive(a.read(texts))).toEqual(["one", "two", "three"]);
  });

  it("reports the changeover on a member that gets it in a snapshot", async () => {
    stopped();
    for (const id of ["a", "c"]) await open(id);
    await world.advance(3_000);
    await stop("c");
    const [a, b] = [await open("a"), await open("b")];
    await world.advance(5_000);
    world.network.intercept((_from, to, { type }) => (to === "c" && type === "append" ? "drop" : "deliver"));
    const c = await open("c");
    await world.drive(a.run("add", "three"));
    for (const { node } of [a, b]) node.compactLog((await world.drive(node.takeSnapshot())).last.index);
    await world.advance(1_000);
    world.network.intercept(null);
    expect(await world.drive(c.read(texts, { timeoutMs: 60_000 }))).toEqual(["one", "two", "three"]);
    await world.advance(1_000);
    expect(c.metrics.value.counters.snapshotsReceived).toBe(1);
    expect(changeovers().sort()).toEqual(IDS);
  });

  longButFirst(it.each)([false, true])(
    "changes over after a restore, before others join (isolate: %s)",
    async (isolate) => {
      const members = await restored();
      const events = new ReplaySubject<RaftEvent>();
      const a = await members.open("a", PROGRAM, { isolate, reporter: (event) => events.next(event) });
      await firstValueFrom(events.pipe(filter(({ type }) => type === "ChangedOver")));
      await a.node.changeMembership({ remove: ["b", "c"] }, PATIENT);
      await a.run("add", "three");
      expect(await a.read(texts)).toEqual(["one", "two", "three"]);
    },
  );

  long(it)("changes over after a restore while b already waits to join, and c never starts", async () => {
    const members = await restored();
    const b = await members.open("b", PROGRAM);
    const early = b.run("add", "three");
    const a = await members.open("a", PROGRAM);
    await early;
    expect(await a.read(texts)).toEqual(["one", "two", "three"]);
  });

  it("is still read while the program has a migration that was refused, and changes over without it", async () => {
    const text = "ALTER TABLE memos ADD hue";
    stopped({ ids: ["a"], later: [{ type: "plain", format: 3, command: { migration: 2, text } }] });
    const db = await open("a", { ...PROGRAM, migrations: [NOTES, text] });
    await world.advance(10_000);
    expect(await world.drive(db.read(texts))).toEqual(["one", "two"]);
    expect(problemsOf(db)).toEqual(["a takes no writes, because migration 2 was refused; correct or remove it."]);
    const refusal = expect.stringContaining("takes no writes, because migration 2 was refused");
    expect(await answersToSql(db)).toEqual([expect.stringContaining('"two"'), refusal, refusal]);
    expect(await world.drive((await open("a")).run("add", "three"))).toBe(3);
  });

  describe("with a table raft_timers of the application", () => {
    const migration = `${NOTES}; CREATE TABLE raft_timers (name); INSERT INTO raft_timers VALUES ('tea')`;
    const withMigrations = (...later: string[]) => ({ ...PROGRAM, migrations: [migration, ...later] });
    const RENAME = "ALTER TABLE raft_timers RENAME TO reminders";

    it("is read, and takes writes after a migration has renamed the table", async () => {
      stopped({ migration });
      for (const id of ["b", "c"]) await open(id, withMigrations());
      const old = await open("a", withMigrations());
      await world.advance(3_000);
      expect(await world.drive(old.read((sql: Sql) => sql`SELECT name FROM raft_timers`))).toEqual([{ name: "tea" }]);
      const refused = world.drive(old.run("add", "early"));
      await expect(refused).rejects.toThrow(TransactionRefusedError);
      await expect(refused).rejects.toThrow(`append a migration that renames it, such as ${RENAME}`);
      const advice = expect.stringContaining(RENAME);
      expect(await answersToSql(old)).toEqual([expect.stringContaining('"two"'), advice, advice]);

      await world.advance(5_000);
      expect(problemsOf(old)).toEqual([expect.stringContaining(RENAME)]);

      const a = await open("a", withMigrations(RENAME, "CREATE TABLE tags (name)"));
      await world.drive(a.run("add", "three"));
      const b = await open("b", withMigrations(RENAME, "CREATE TABLE tags (name)"));
      await world.advance(1_000);
      expect(await world.drive(b.read((sql: Sql) => sql`SELECT name FROM reminders`))).toEqual([{ name: "tea" }]);
      expect([await world.drive(b.read(texts)), b.state.value]).toEqual([["one", "two", "three"], { version: 3 }]);
    });

    it("shows the old code no empty table after the rename, also if it restarts", async () => {
      const reminders = (sql: Sql) => sql`SELECT name FROM raft_timers`;
      stopped({ migration });
      const [old] = [await open("b", withMigrations()), await open("c", withMigrations())];
      await world.drive((await open("a", withMigrations(RENAME))).run("add", "three"));
      const refusal = "the program lacks migration 2, which has changed raft_timers";
      await expect(world.drive(old.read(reminders))).rejects.toThrow(ConfigError);
      await expect(world.drive(old.read(reminders))).rejects.toThrow(refusal);
      await expect(open("b", withMigrations())).rejects.toThrow(refusal);
    });

    it("serves a program that lacks only the migrations after the rename", async () => {
      stopped({ migration, ids: ["a"] });
      await world.drive(
        (await open("a", withMigrations(RENAME, "CREATE TABLE tags (name /* raft_timers */)"))).migrate(3),
      );
      const db = await open("a", withMigrations(RENAME));
      expect(await world.drive(db.read((sql: Sql) => sql`SELECT name FROM reminders`))).toEqual([{ name: "tea" }]);
    });

    it("names an old member before it advises that migration", async () => {
      stopped({ migration });
      await openOld("c");
      const [a] = [await open("a", withMigrations()), await open("b", withMigrations())];
      await world.advance(10_000);
      await expect(world.drive(a.run("add", "early"))).rejects.toThrow(/it waits for c to run this release/);
      const delay = expect.stringContaining("waits for c");
      expect(problemsOf(a)).toEqual([delay]);
      expect(await answersToSql(a)).toEqual([expect.stringContaining('"two"'), delay, delay]);
    });

    long(it)("waits for all members after a restore, once one has joined", async () => {
      const members = await restored(migration);
      const [a] = await Promise.all([members.open("a", withMigrations()), members.open("b", withMigrations())]);
      await until(a, ({ membership }) => membership.committed.voters.includes("b"));
      await expect(a.dispatch(["add", "early"], { timeoutMs: 500 })).rejects.toThrow("waits for c to run");
    });

    it("keeps its rows if that migration is wrong, and takes the corrected one", async () => {
      stopped({ migration, ids: ["a"] });
      const wrong = await open("a", withMigrations("ALTER TABLE raft_timer RENAME TO reminders"));
      await expect(world.drive(wrong.migrate(2))).rejects.toThrow("no such table: raft_timer");
      expect(cluster.warnings).toEqual([expect.stringContaining("RXRAFT_MIGRATION_FAILED")]);
      expect(await world.drive(wrong.read(texts))).toEqual(["one", "two"]);
      await expect(world.drive(wrong.run("add", "early"))).rejects.toThrow(
        "migration 2 was refused; correct or remove it",
      );
      expect(await world.drive((await open("a", withMigrations(RENAME))).run("add", "three"))).toBe(3);
    });
  });

  describe("with a log that today's code can't replay", () => {
    const editedTo = (statement: (sql: Sql, text: string) => unknown, migration: string) => ({
      migrations: [NOTES, migration],
      transactions: { add: ({ sql }: { sql: Sql }, text: string) => statement(sql, text) },
    });

    it.each([
      ["a deleted transaction", { migrations: [NOTES], transactions: {} }],
      [
        "a transaction that uses an ORM",
        { migrations: [NOTES], transactions: { add: ({ orm }: { orm: { insert(): void } }) => orm.insert() } },
      ],
      [
        "a new column",
        editedTo((sql, text) => sql`INSERT INTO notes (text, hue) VALUES (${text}, 1)`, "ALTER TABLE notes ADD hue"),
      ],
      [
        "a renamed table",
        editedTo((sql, text) => sql`INSERT INTO memos (text) VALUES (${text})`, "ALTER TABLE notes RENAME TO memos"),
      ],
      [
        "a new unique index",
        editedTo(
          (sql, text) => sql`INSERT INTO notes (text) VALUES (${text}) ON CONFLICT (text) DO NOTHING`,
          "CREATE UNIQUE INDEX texts ON notes (text)",
        ),
      ],
    ])("stops the member at %s, and has all rows with the old code", async (_, program) => {
      stopped({ ids: ["a"] });
      await expect(failureOf(program)).rejects.toThrow("start once with the transactions and migrations that wrote it");
      const db = await open("a", { migrations: [NOTES], transactions: { add } });
      expect(await world.drive(db.read(texts))).toEqual(["one", "two"]);
    });
  });

  it("says how to get past a call that has rightly failed for a missing table", async () => {
    const command = { name: "execute", args: ["DELETE FROM memos"], version: 1, now: 0, seed: "" };
    stopped({ ids: ["a"], later: [{ type: "plain", command }] });
    const next = { ...PROGRAM, migrations: [NOTES, "CREATE TABLE memos (text)"] };
    await expect(failureOf(next)).rejects.toThrow("If they are unchanged, leave out the migrations after 1");
    await world.drive((await open("a")).read(texts));
    expect(await world.drive((await open("a", next)).run("add", "three"))).toBe(3);
  });

  it("says how to get past a call that was refused for using an ORM too early", async () => {
    const command = { name: "early", args: [], version: 1, now: 0, seed: "" };
    stopped({ ids: ["a"], later: [{ type: "plain", command }] });
    const programWith = (early: (context: { orm: unknown }) => unknown) => ({
      migrations: [NOTES],
      transactions: { add, early },
    });
    await expect(failureOf(programWith(({ orm }) => orm))).rejects.toThrow("unchanged, let it throw there");
    const refusing = programWith(() => {
      throw new Error("too early");
    });
    expect(await world.drive((await open("a", refusing)).run("add", "three"))).toBe(3);
  });

  it("serves a program that lacks a migration of a table whose name only contains raft_timers", async () => {
    const text = "CREATE TABLE draft_timers (name); CREATE TABLE raft_timers_log (name)";
    stopped({ ids: ["a"], later: [{ type: "plain", format: 3, command: { migration: 2, text } }] });
    expect(await world.drive((await open("a")).run("add", "three"))).toBe(3);
  });

  it("warns that it ignores an edit of a logged migration", async () => {
    stopped({ ids: ["a"] });
    const db = await open("a", { ...PROGRAM, migrations: [`${NOTES}; CREATE TABLE tags (name)`] });
    expect(await world.drive(db.read(texts))).toEqual(["one", "two"]);
    expect(cluster.warnings).toEqual([expect.stringMatching(/^RXRAFT_MIGRATION_EDITED: a ignores its migration 1/)]);
  });

  describe("with a member that has doubted its rows", () => {
    async function reopenInDoubt(edit: string) {
      stopped();
      for (const id of ["a", "b"]) await open(id);
      await world.advance(5_000);
      await stop("a", "b");
      new Database(join(directory, "b/db.sqlite"))
        .exec(`ALTER TABLE raft ADD doubted_at INTEGER DEFAULT 4; ${edit}`)
        .close();
      const [a, b] = [await open("a"), await open("b"), await open("c")];
      await world.advance(10_000);
      return [a, b] as const;
    }

    it("serves there once a comparison finds all members equal", async () => {
      const [, b] = await reopenInDoubt("");
      await world.drive(b.run("add", "three"));
      await stop("c");
      expect(await world.drive((await open("b")).read(texts))).toEqual(["one", "two", "three"]);
    });

    it("goes on serving under a restarted leader that can't compare all members", async () => {
      const [, b] = await reopenInDoubt("");
      await world.drive(b.run("add", "three"));
      await world.drive(b.node.transferLeadership("a"));
      b.node.pauseElections();
      await stop("c");
      const a = await open("a");
      await world.advance(30_000);
      expect(a.metrics.value).toMatchObject({ leaderId: "a", comparison: { verdict: "unchecked" } });
      expect(await world.drive(b.read(texts))).toEqual(["one", "two", "three"]);
    });

    it("serves only on the others if it lacks a row, also after the changeover and a restart", async () => {
      const [a, b] = await reopenInDoubt("DELETE FROM notes WHERE text = 'two'");
      await expect(world.drive(b.read(texts))).rejects.toThrow(DivergedError);
      expect(changeovers()).toContain("b");
      const again = await open("b");
      await expect(world.drive(again.read(texts))).rejects.toThrow(DivergedError);
      await expect(world.drive(firstValueFrom(again.live(texts)))).rejects.toThrow(DivergedError);
      await expect(world.drive(again.run("add", "wrong"))).rejects.toThrow(DivergedError);
      expect(await world.drive(a.read(texts))).toEqual(["one", "two"]);
    });
  });
});
