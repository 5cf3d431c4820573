import { rmSync } from "node:fs";
import { join } from "node:path";
import {
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  onSchedule,
  openReplicated,
  ProposalRejectedError,
  type ReducerContext,
  TimeoutError,
} from "../../../lib/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { recoverLostMajority, restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { clusters, type Context, until } from "../../sqlite/members.js";
import { defined } from "../../support/defined.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { longButFirst } from "../../support/long.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";

const root = temporaryDirectory();
afterAll(() => rmSync(root, { recursive: true, force: true }));

describe("a restored store that waits for a member", () => {
  const peers = { a: "127.0.0.1:1", b: "127.0.0.1:2" };
  function reducer(words: readonly string[], word: string, context: ReducerContext<string>): readonly string[] {
    if (word === "set") {
      context.at("timer", context.now + 5_000, "fired");
      context.whenGone("will", "gone");
    }
    return [...words, word];
  }
  const up = (words: readonly string[]): readonly string[] => words.map((word) => word.toUpperCase());
  const migrations = { 1: { before: reducer, up, timers: (action: string) => action } };
  let clock: ManualClock;
  let network: MemoryNetwork;

  async function settled<T>(call: Promise<T>): Promise<T> {
    const outcome = outcomeOf(call);
    for (let steps = 0; outcome.state === "pending" && steps < 2_000; steps += 1) await clock.advance(50);
    expect(outcome.state).not.toBe("pending");
    return call;
  }

  function open(id: string, node: object, program: object = {}) {
    const adapters = { id, clock, storage: new MemoryStorage(), transport: network.transport(), ...node };
    return settled(openReplicated({ node: adapters, reducer, initial: [], context: true, ...program }));
  }

  /** The backup has a timer and a will. The directory is copied into memory, because files don't follow virtual time. */
  async function restored(name: string): Promise<MemoryStorage> {
    clock = new ManualClock();
    network = new MemoryNetwork({ clock });
    const [dataDir, backup] = [join(root, name), join(root, `${name}.backup`)];
    const old = await open("a", { peers: { a: peers.a } });
    await settled(old.dispatch("set"));
    await saveBackup(old, backup);
    await settled(old.stop());
    await restoreBackup(backup, { id: "a", peers, dataDir });

    const owner = { clusterId: "rxraft", nodeId: "a" };
    const from = new FileStorage({ path: dataDir });
    const { hardState, incarnation } = await from.open(owner);
    const disk = new MemoryDisk({ incarnation });
    const to = new MemoryStorage(disk);
    await to.open(owner);
    const { meta, chunks } = defined(await from.readSnapshot());
    await to.append({ id: 0, hardState, truncateAfter: null, entries: [] });
    await to.saveSnapshot(meta, chunks, { replaceLog: true });
    await Promise.all([from.close(), to.close()]);
    return new MemoryStorage(disk);
  }

  it("answers reads, and holds actions, timers, wills, schedules and locks until it has joined", async () => {
    const a = await open("a", { storage: await restored("holds") });
    const [slots, errors]: [Date[], unknown[]] = [[], []];
    const job = onSchedule(a, "*/5 * * * * *", async ({ slot }) => void slots.push(slot), { name: "job", clock });
    const locking = a.lock("lock", { timeoutMs: 100_000 });
    const lock = outcomeOf(locking);
    await settled(a.dispatch("refused")).catch((error: unknown) => errors.push(error));
    expect(errors).toEqual([expect.any(TimeoutError)]);
    expect(String(errors[0])).toContain("while b could go on as the old one. Stop all of them");
    await clock.advance(20_000);
    expect([await settled(a.read()), slots, lock.state]).toEqual([["set"], [], "pending"]);

    const waiting = a.dispatch("taken");
    const b = await open("b", { peers });
    await settled(waiting);
    await clock.advance(3_000);
    expect(await settled(b.read())).not.toContain("gone"); // its client could not renew it until now
    expect(lock.state).toBe("pending"); // a holder of the old cluster may have renewed it until now
    await settled((await settled(locking)).release());
    await clock.advance(10_000);
    expect([...(await settled(b.read()))].sort()).toEqual(["fired", "gone", "set", "taken"]);
    expect(slots).not.toEqual([]);
    await settled(job.stop());
    await settled(Promise.all([a.stop(), b.stop()]));
  });

  it("shows the migrated state, and logs the migration once the member is removed", async () => {
    const a = await open("a", { storage: await restored("migrates") }, { version: 1, migrations });
    await clock.advance(3_000);
    expect(await settled(a.read())).toEqual(["SET"]);
    await settled(a.node.changeMembership({ remove: ["b"] }));
    await settled(a.dispatch("taken"));
    expect(await settled(a.read())).toEqual(expect.arrayContaining(["SET", "taken"]));
    await settled(a.stop());
  });
});

describe("a database that waits for its members", () => {
  const cluster = clusters();
  const migrations = ["CREATE TABLE notes (text TEXT)", "ALTER TABLE notes ADD done DEFAULT 0"];
  const transactions = { add: ({ sql }: Context, text: string) => sql`INSERT INTO notes (text) VALUES (${text})` };

  longButFirst(it.each)([false, true])("migrates and reads, but takes no write (isolate: %s)", async (isolate) => {
    const [source, members] = [await cluster("old"), await cluster("a", "b", "c")];
    const old = await source.open("old", { migrations: migrations.slice(0, 1), transactions });
    await old.run("add", "saved");
    const [backup, { dataDir }] = [`${source.nodeOf("old").dataDir}.backup`, members.nodeOf("a")];
    await saveBackup(old, backup);
    await restoreBackup(backup, { id: "a", peers: members.peers, dataDir });

    const open = (id: string) => members.open(id, { migrations, transactions }, { isolate });
    const refusal = (db: typeof old) => db.node.propose({ type: "openSession", wallTime: 0 });
    let a = await open("a");
    expect(await a.read((sql) => sql`SELECT * FROM notes`)).toEqual([{ text: "saved", done: 0 }]);
    await expect(refusal(a)).rejects.toThrow(ProposalRejectedError);

    await members.stop("a");
    await recoverLostMajority(dataDir);
    a = await open("a");
    await until(a, ({ problems }) => problems.some(({ code }) => code === "awaitsMembers"));
    await expect(refusal(a)).rejects.toThrow("while b, c could go on");

    const waiting = a.run("add", "taken");
    const b = await open("b");
    await waiting;
    expect(await b.read((sql) => sql`SELECT text FROM notes`)).toEqual([{ text: "saved" }, { text: "taken" }]);
  });
});
