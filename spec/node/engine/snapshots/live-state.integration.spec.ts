/** State machines without `copiesState`, whose snapshots read the state while they are read. */
import { buffer } from "node:stream/consumers";
import { BehaviorSubject } from "rxjs";
import {
  type Committed,
  createRaftNode,
  type DiskMachine,
  type ExportedSnapshot,
  MemoryNetwork,
  msgpackCodec,
  onDisk,
  type RaftNode,
  type StateMachine,
  StorageError,
  withSessions,
} from "../../../../lib/index.js";
import { MemoryDisk, MemoryStorage } from "../../../../lib/node/storage/memory.js";
import { simulate, VirtualClock } from "../../../../lib/testing/index.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { settled } from "../../../../lib/testing/virtual-clock.js";
import { defined } from "../../../support/defined.js";
import { long, longButFirst } from "../../../support/long.js";
import { outcomeOf } from "../../../support/memory-cluster.js";
import { SEED } from "../../../support/seed.js";
import { nodeInThreads, VirtualThread } from "../../../support/threaded-cluster.js";

const ROWS = 8;

/** A command adds 1 to its row. It serves as a machine in memory, and as a database that outlives its nodes. */
class Rows implements StateMachine<number, null, null, number[]>, DiskMachine<number, null, null, number[]> {
  copiesState = false;
  rows = new Array<number>(ROWS).fill(0);
  /** The calls that have changed the state while a snapshot was open. */
  readonly overlaps: string[] = [];
  readonly applied = new Map<number, number>();
  openSnapshots = 0;
  restores = 0;
  /** Follows the rows in a snapshot. */
  padding: readonly Uint8Array[] = [];
  private mark: string | null = null;

  constructor(public pause: () => Promise<void>) {}

  apply(batch: readonly Committed<number>[], mark?: string): null[] {
    this.noteChange("apply", mark);
    return batch.map(({ index, command }) => {
      this.applied.set(index, command);
      this.rows[command] = defined(this.rows[command]) + 1;
      return null;
    });
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    this.openSnapshots += 1;
    try {
      for (const count of this.copiesState ? [...this.rows] : this.rows) {
        yield Buffer.from(`${count},`);
        await this.pause();
      }
      yield* this.padding;
    } finally {
      this.openSnapshots -= 1;
    }
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark?: string): Promise<void> {
    const rows = rowsIn(await buffer(chunks));
    this.noteChange("restore", mark);
    this.rows = rows;
    this.restores += 1;
  }

  reset(): void {
    this.noteChange("reset");
    this.rows = new Array<number>(ROWS).fill(0);
  }

  query = (): number[] => [...this.rows];
  results = (indexes: readonly number[]): null[] => indexes.map(() => null);
  open = (): string | null => this.mark;
  sync = (mark: string): void => void (this.mark = mark);
  close = (): void => undefined;

  private noteChange(method: string, mark?: string): void {
    if (this.openSnapshots > 0) this.overlaps.push(method);
    this.mark = mark ?? this.mark;
  }
}

/** Skips the table of sessions that may precede the rows. */
function rowsIn(bytes: Buffer): number[] {
  return defined(/(\d+,){8}$/.exec(bytes.toString("latin1")))[0]
    .split(",", ROWS)
    .map(Number);
}

interface Way {
  readonly hasThread: boolean;
  readonly isOnDisk: boolean;
  readonly hasSessions: boolean;
}

const WAYS: Way[] = [false, true].flatMap((hasThread) =>
  [false, true].flatMap((isOnDisk) => [false, true].map((hasSessions) => ({ hasThread, isOnDisk, hasSessions }))),
);

interface Member {
  readonly node: RaftNode<unknown, unknown, null, number[]>;
  readonly machine: Rows;
  readonly storage: MemoryStorage;
  readonly full: BehaviorSubject<string | null>;
}

class Cluster {
  readonly clock = new VirtualClock();
  readonly network = new MemoryNetwork({ clock: this.clock });
  readonly members = new Map<string, Member>();
  readonly machines: Rows[] = [];
  private readonly disks = new Map<string, MemoryDisk>();

  constructor(
    private readonly way: Way,
    private readonly ids: readonly string[],
    private readonly pauseMs: () => number,
  ) {}

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.clock.schedule(ms, resolve));
  }

  async result<T>(work: Promise<T>): Promise<T> {
    const [outcome, deadline] = [outcomeOf(work), this.clock.now() + 30_000];
    await settled();
    while (outcome.state === "pending" && this.clock.nextAt < deadline && this.clock.runNext()) await settled();
    if (outcome.state === "pending") throw new Error("the work has not ended in 30 s of virtual time");
    return work;
  }

  async open(id: string, copiesState = false): Promise<Member> {
    const { clock, way } = this;
    const kept = way.isOnDisk ? this.members.get(id)?.machine : undefined;
    const machine = kept ?? Object.assign(new Rows(() => this.sleep(this.pauseMs())), { copiesState });
    const inner = way.isOnDisk ? onDisk<number, null, null, number[]>(machine) : machine;
    const stateMachine = way.hasSessions ? withSessions(inner, { resultCodec: msgpackCodec<null>() }) : inner;
    this.disks.set(id, this.disks.get(id) ?? new MemoryDisk());
    const full = new BehaviorSubject<string | null>(null);
    const storage = Object.assign(new MemoryStorage(this.disks.get(id)), { full });
    const options = {
      id,
      clock,
      storage,
      stateMachine: stateMachine as StateMachine<unknown, unknown, null, number[]>,
      peers: Object.fromEntries(this.ids.map((each) => [each, each])),
      transport: this.network.transport(),
      commandCodec: msgpackCodec(),
      snapshotPolicy: { entries: 20, keepEntries: 0 },
      seed: this.machines.push(machine),
    };
    const threads = { application: new VirtualThread(clock), worker: new VirtualThread(clock), hasPlainMachine: true };
    const node = way.hasThread ? nodeInThreads(options, threads) : createRaftNode(options);
    this.members.set(id, { node, machine, storage, full });
    await this.result(node.start());
    return { node, machine, storage, full };
  }

  write({ node }: Member, row: number): Promise<{ readonly index: number }> {
    return node.propose(this.way.hasSessions ? { type: "plain", command: row } : row);
  }

  /** On a full disk, an export comes straight from the state machine. */
  async exportFromMachine({ node, full }: Member): Promise<ExportedSnapshot> {
    full.next("ENOSPC");
    await this.sleep(1);
    return node.exportSnapshot({ consistency: "stale" }).finally(() => full.next(null));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.result(Promise.all([...this.members.values()].map(({ node }) => node.stop())));
  }
}

/** A sole member whose snapshot takes 800 ms. */
async function soleMember(way: Way, copiesState = false): Promise<{ cluster: Cluster; member: Member }> {
  const cluster = new Cluster(way, ["a"], () => 100);
  const member = await cluster.open("a", copiesState);
  await cluster.clock.advance(1_000);
  await cluster.result(cluster.write(member, 0));
  return { cluster, member };
}

describe.each(WAYS)("%j", (way) => {
  test.each([false, true])("a write waits for a snapshot unless `copiesState` is true (%p)", async (copiesState) => {
    const { cluster, member } = await soleMember(way, copiesState);
    await using _ = cluster;
    const exported = member.node.exportSnapshot();
    await cluster.clock.advance(50);
    const written = outcomeOf(cluster.write(member, ROWS - 1));
    await cluster.clock.advance(50);
    expect([member.machine.openSnapshots, written.state]).toEqual([1, copiesState ? "resolved" : "pending"]);
    const { chunks } = await cluster.result(exported);
    await cluster.clock.advance(10);
    expect(written.state).toBe("resolved"); // although nobody has read the export
    expect(rowsIn(await cluster.result(buffer(chunks)))).toEqual([1, 0, 0, 0, 0, 0, 0, 0]);
  });

  test("a write goes on once a snapshot that storage has given up is closed", async () => {
    const { cluster, member } = await soleMember(way);
    await using _ = cluster;
    jest.spyOn(member.storage, "saveSnapshot").mockImplementationOnce(async (_meta, chunks) => {
      for await (const _chunk of chunks) if (member.machine.openSnapshots > 0) break;
      throw new StorageError("saveSnapshot", "the disk has failed");
    });
    const exported = expect(member.node.exportSnapshot()).rejects.toThrow("the disk has failed");
    await cluster.result(exported);
    await cluster.result(cluster.write(member, 1));
    expect([member.machine.overlaps, member.machine.openSnapshots]).toEqual([[], 0]);
  });

  test("an export without room on the disk holds up no write, and can be read afterwards", async () => {
    const { cluster, member } = await soleMember(way);
    await using _ = cluster;
    const { chunks } = await cluster.result(cluster.exportFromMachine(member));
    await cluster.result(cluster.sleep(1).then(() => cluster.write(member, ROWS - 1)));
    expect(rowsIn(await cluster.result(buffer(chunks)))).toEqual([1, 0, 0, 0, 0, 0, 0, 0]);
    expect(member.machine.overlaps).toEqual([]);
  });
});

longButFirst(test.each)(WAYS)(
  "such an export of over 64 MiB holds up writes until it is read, or given up: %j",
  async (way) => {
    const { cluster, member } = await soleMember(way);
    await using _ = cluster;
    member.machine.padding = new Array<Uint8Array>(64).fill(new Uint8Array(1 << 20));
    const lengthOf = async ({ chunks }: ExportedSnapshot): Promise<number> => {
      let length = 0;
      for await (const chunk of chunks) length += chunk.length;
      return length;
    };
    const read = await cluster.result(cluster.exportFromMachine(member));
    const written = cluster.sleep(1).then(() => cluster.write(member, 2));
    const outcome = outcomeOf(written);
    await cluster.clock.advance(100);
    expect(outcome.state).toBe("pending");
    expect(await cluster.result(lengthOf(read))).toBe(read.meta.bytes);
    await cluster.result(written);

    const unread = await cluster.result(cluster.exportFromMachine(member));
    await cluster.clock.advance(60_000);
    await cluster.result(cluster.write(member, 1));
    const reading = cluster.result(lengthOf(unread));
    await expect(reading).rejects.toThrow(StorageError);
    await expect(reading).rejects.toThrow(/nobody has read it for 60000 ms/);
    expect(member.machine.overlaps).toEqual([]);
  },
);

test("a node stops without applying the commands that wait for a snapshot", async () => {
  const { cluster, member } = await soleMember(defined(WAYS[0]));
  member.machine.pause = () => cluster.sleep(1_000);
  const calls = Promise.allSettled([member.node.takeSnapshot(), cluster.write(member, 1)]);
  await cluster.result(member.node.stop());
  await cluster.clock.advance(10_000);
  expect((await calls).map(({ status }) => status)).toEqual(["rejected", "rejected"]);
  expect([member.machine.rows[1], member.machine.openSnapshots]).toEqual([0, 0]);
});

test("a snapshot from the leader is restored only after the member's own has been read", async () => {
  await using cluster = new Cluster(defined(WAYS[0]), ["a", "b", "c"], () => 0);
  const members = [await cluster.open("a"), await cluster.open("b"), await cluster.open("c")];
  await cluster.clock.advance(2_000);
  const leader = defined(members.find(({ node }) => node.metrics.value.role === "leader"));
  const { node, machine, storage } = defined(members.find((member) => member !== leader));
  const saveSnapshot = jest.spyOn(storage, "saveSnapshot");
  machine.pause = () => cluster.sleep(2_000);
  const taken = node.takeSnapshot();
  cluster.network.isolate(node.id);
  for (let count = 0; count < 50; count += 1) await cluster.result(cluster.write(leader, 0));
  await cluster.clock.advance(3_000);
  await cluster.result(leader.node.takeSnapshot());
  cluster.network.heal();
  await cluster.clock.advance(3_000);
  expect([saveSnapshot.mock.calls.at(-1)?.[2], machine.restores]).toEqual([{ replaceLog: true }, 0]);
  await cluster.result(taken);
  await cluster.clock.advance(1_000);
  expect([machine.restores, machine.rows[0], machine.overlaps]).toEqual([1, 50, []]);
});

longButFirst(test.each)(WAYS)("no snapshot has a later command, whatever happens: %j", async (way) => {
  const dice = new Dice(SEED, JSON.stringify(way));
  const ids = ["a", "b", "c"];
  await using cluster = new Cluster(way, ids, () => dice.whole(0, 20));
  for (const id of ids) await cluster.open(id);
  const anyMember = (): Member => defined(cluster.members.get(dice.pick(ids)));
  const exports: { readonly index: number; readonly rows: number[] }[] = [];
  const calls: Promise<unknown>[] = [];
  const attempt = (call: Promise<unknown>): void => void calls.push(Promise.allSettled([call]));
  const readLater = async ({ meta, chunks }: ExportedSnapshot): Promise<void> => {
    await cluster.sleep(dice.whole(0, 500));
    exports.push({ index: meta.last.index, rows: rowsIn(await buffer(chunks)) });
  };
  let writesDuringSnapshots = 0;
  await cluster.clock.advance(1_000);
  for (let step = 0; step < 60; step += 1) {
    const member = anyMember();
    const action = dice.pick(["snapshot", "export", "full disk", "abandon", "restart", "cut off", "heal"]);
    if (action === "snapshot") attempt(member.node.takeSnapshot());
    if (action === "export") attempt(member.node.exportSnapshot().then(readLater));
    if (action === "full disk") attempt(cluster.exportFromMachine(member).then(readLater));
    if (action === "abandon") attempt(cluster.exportFromMachine(member));
    if (action === "restart") await cluster.result(member.node.stop()).then(() => cluster.open(member.node.id));
    if (action === "cut off" || action === "heal") cluster.network.heal();
    if (action === "cut off") cluster.network.isolate(member.node.id);
    for (let count = dice.whole(1, 10); count > 0; count -= 1) {
      const writer = anyMember();
      writesDuringSnapshots += writer.machine.openSnapshots;
      attempt(cluster.write(writer, dice.whole(0, ROWS - 1)));
      await cluster.clock.advance(dice.whole(0, 15));
    }
  }
  cluster.network.heal();
  await cluster.result(Promise.all([...calls, cluster.sleep(3_000)]));

  const log = new Map(cluster.machines.flatMap(({ applied }) => [...applied]));
  const rowsAt = (last: number): number[] =>
    Array.from({ length: ROWS }, (_, row) => [...log].filter(([index, each]) => index <= last && each === row).length);
  expect(cluster.machines.flatMap(({ overlaps }) => overlaps)).toEqual([]);
  expect(exports).toEqual(exports.map(({ index }) => ({ index, rows: rowsAt(index) })));
  for (const { node } of cluster.members.values())
    expect(await cluster.result(node.read(null))).toEqual(rowsAt(Infinity));
  expect(Math.min(writesDuringSnapshots, exports.length, log.size)).toBeGreaterThan(0);
});

long(test)("`simulate` lets commands wait for a snapshot too", async () => {
  const machines: Rows[] = [];
  const create = (): Rows => defined(machines[machines.push(new Rows(() => Promise.resolve())) - 1]);
  const snapshot = jest.spyOn(Rows.prototype, "snapshot");
  await simulate({
    seed: SEED,
    turns: 1_000,
    plan: { node: { snapshotPolicy: { entries: 10, keepEntries: 0 } } },
    machine: { create, nextCommand: (dice) => dice.whole(0, ROWS - 1), nextQuery: () => null },
  });
  expect(snapshot).toHaveBeenCalled();
  expect(machines.flatMap(({ overlaps }) => overlaps)).toEqual([]);
  snapshot.mockRestore();
});
