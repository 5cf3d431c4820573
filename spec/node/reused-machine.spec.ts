/** A program gives the state machine of a node that has ended to a new node. */
import {
  ConfigError,
  createRaftNode,
  MemoryNetwork,
  msgpackCodec,
  onDisk,
  type RaftNode,
  type StateMachine,
  StorageError,
  withSessions,
} from "../../lib/index.js";
import { MemoryDisk, MemoryStorage } from "../../lib/node/storage/memory.js";
import { VirtualClock } from "../../lib/testing/index.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { nodeInThreads, VirtualThread } from "../support/threaded-cluster.js";
import { catchWarnings } from "../support/warnings.js";
import { DiskTally, Tally } from "../system/parts/parts.js";

type Machine = StateMachine<unknown, unknown, null, number[]>;

/** Lets the first call of `method` wait for the returned function. */
function holdOnce(machine: object, method: string): () => void {
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  const proper = (Reflect.get(machine, method) as (...values: unknown[]) => unknown).bind(machine);
  Reflect.set(machine, method, (...values: unknown[]) => {
    Reflect.set(machine, method, proper);
    return released.then(() => proper(...values));
  });
  return release;
}

describe.each([false, true])("with a thread: %p", (hasThread) => {
  let clock: VirtualClock;
  let disk: MemoryDisk;
  beforeEach(() => void ([clock, disk] = [new VirtualClock(), new MemoryDisk()]));

  function create(
    stateMachine: Machine,
    storage = new MemoryStorage(disk),
  ): RaftNode<unknown, unknown, null, number[]> {
    const adapters = { storage, transport: new MemoryNetwork({ clock }).transport(), commandCodec: msgpackCodec() };
    const options = { id: "a", peers: { a: "a" }, stateMachine, clock, compare: false as const, ...adapters };
    const threads = { application: new VirtualThread(clock), worker: new VirtualThread(clock), hasPlainMachine: true };
    return hasThread ? nodeInThreads(options, threads) : createRaftNode(options);
  }

  async function within<T>(ms: number, work: Promise<T>): Promise<T> {
    const outcome = outcomeOf(work);
    await clock.advance(ms);
    expect(outcome.state).not.toBe("pending");
    return work;
  }

  test("a machine whose calls have all ended can start again at the moment of the stop", async () => {
    const machine = new Tally() as Machine;
    holdOnce(machine, "apply")();
    const first = create(machine);
    await within(1_000, first.start());
    await clock.advance(3_000);
    await within(1_000, first.propose(1));
    let next = first;
    const starting = new Promise((resolve) =>
      first.events.subscribe({ complete: () => resolve((next = create(machine, new MemoryStorage())).start()) }),
    );
    await within(1_000, Promise.all([first.stop(), starting]));
    expect(next.metrics.value.runningState).toBe("running");
    await within(1_000, next.stop());
  });

  /** The start is refused without any effect, and works once the call has ended. */
  async function expectRefusalUntil(release: () => void, wrap: () => Machine): Promise<void> {
    const storage = new MemoryStorage(disk);
    const open = jest.spyOn(storage, "open");
    const refused = within(1_000, create(wrap(), storage).start());
    await expect(refused).rejects.toThrow(ConfigError);
    await expect(refused).rejects.toThrow(/a new state machine, because a call of its previous node is still running/);
    expect(open).not.toHaveBeenCalled();
    release();
    await clock.advance(10);
    const node = create(wrap());
    await within(1_000, node.start());
    expect((await within(1_000, node.read(null)))[5]).toBe(1);
    await within(3_000, node.stop());
  }

  test.each([false, true])("it is refused while `apply` outlasts stop(); in new sessions: %p", async (hasSessions) => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const tally = new Tally();
    const release = holdOnce(tally, "apply");
    const wrap = (): Machine => (hasSessions ? withSessions(tally, { resultCodec: msgpackCodec<number>() }) : tally);
    const node = create(wrap());
    await within(1_000, node.start());
    await within(
      1_000,
      Promise.allSettled([node.propose(hasSessions ? { type: "plain", command: 5 } : 5, { timeoutMs: 100 })]),
    );
    await within(3_000, node.stop());
    expect(warnings).toHaveLength(1);
    await expectRefusalUntil(release, wrap);
  });

  test("it is refused while `apply` outlasts a node that has failed", async () => {
    const [tally, storage] = [new Tally(), new MemoryStorage(disk)];
    const release = holdOnce(tally, "apply");
    const node = create(tally, storage);
    await within(1_000, node.start());
    await within(1_000, Promise.allSettled([node.propose(5, { timeoutMs: 100 })]));
    storage.append = () => Promise.reject(new StorageError("append", "the disk has failed"));
    await within(1_000, Promise.allSettled([node.propose(6, { timeoutMs: 100 })]));
    expect(node.metrics.value.runningState).toBe("failed");
    await expectRefusalUntil(release, () => tally);
  });

  test("a database is refused while its `sync` outlasts stop(), also in a new onDisk()", async () => {
    const database = new DiskTally();
    const node = create(onDisk(database));
    await within(1_000, node.start());
    await within(1_000, node.propose(5));
    const release = holdOnce(database, "sync");
    await expect(within(15_000, node.stop())).rejects.toThrow("the database has not closed");
    await expectRefusalUntil(release, () => onDisk(database));
  });

  test("it opens at once after a stop() that has waited for its `apply`", async () => {
    const tally = new Tally();
    const release = holdOnce(tally, "apply");
    const [node, next] = [create(tally), create(tally)];
    await within(1_000, node.start());
    await within(1_000, Promise.allSettled([node.propose(5, { timeoutMs: 100 })]));
    clock.schedule(500, release);
    await within(
      3_000,
      node.stop().then(() => next.start()),
    );
    expect((await within(1_000, next.read(null)))[5]).toBe(1);
    await within(3_000, next.stop());
  });
});
