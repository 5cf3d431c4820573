import {
  ActionRefusedError,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  openReplicated,
  type OpenReplicatedOptions,
  OutdatedError,
  type RaftEvent,
  type ReplicatedStore,
  whileLeader,
} from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { bugWith } from "../../support/bugs.js";

type Settings = Partial<Omit<OpenReplicatedOptions<string, string>, "node">>;

const IDS = ["a", "b", "c"];
let clock: ManualClock;
let network: MemoryNetwork;
let disks: Map<string, MemoryDisk>;
let stores: Map<string, ReplicatedStore<string, string>>;
let events: RaftEvent[];

beforeEach(() => {
  clock = new ManualClock();
  network = new MemoryNetwork({ clock, seed: 1 });
  disks = new Map(IDS.map((id) => [id, new MemoryDisk({ clock })]));
  stores = new Map();
  events = [];
});
afterEach(() => during(Promise.all([...stores.values()].map((each) => each.stop()))));

const store = (id: string): ReplicatedStore<string, string> => defined(stores.get(id));
const states = (): string[] => IDS.map((id) => store(id).state.value);

/** Lets time pass until the promise is settled, and then until all nodes know the outcome. */
async function during<T>(work: Promise<T>): Promise<T> {
  const outcome = outcomeOf(work);
  while (outcome.state === "pending") await clock.advance(50);
  await clock.advance(200);
  return work;
}

/** Starts or restarts a node whose reducer appends letters. Version 1 can't even decode the letter N. */
async function start(id: string, settings: Settings): Promise<void> {
  if (stores.has(id)) await during(store(id).stop());
  const codec = msgpackCodec<string>();
  const decode = (bytes: Uint8Array): string => {
    if (settings.version === 1 && codec.decode(bytes) === "N") throw new Error("unknown action");
    return codec.decode(bytes);
  };
  const node = {
    id,
    peers: { a: "", b: "", c: "" },
    storage: new MemoryStorage(defined(disks.get(id))),
    transport: network.transport(),
    commandCodec: { ...codec, decode },
    reporter: { report: (event: RaftEvent) => void events.push(event) },
    seed: IDS.indexOf(id) + 1,
    clock,
  };
  stores.set(
    id,
    await during(openReplicated({ node, reducer: (text, letter: string) => text + letter, initial: "", ...settings })),
  );
}

describe("session limits that differ between nodes", () => {
  it.each([
    [{ sessionTimeoutMs: 100 }, "c"],
    [{ maxResultsPerSession: 1 }, "c"],
    [{ maxSessions: 1 }, "a"],
  ])("S98 every node uses the limits %j of the node that opened a session", async (sessions, refused) => {
    for (const id of IDS) await start(id, id === "c" ? { sessions } : {});
    await during(store("b").dispatch("."));
    const opened = new Map<string, number>();
    for (const id of ["a", "c"]) {
      const { index } = await during(store(id).node.propose({ type: "openSession", wallTime: clock.wallTime() }));
      opened.set(id, index);
    }
    // The limits survive in a snapshot, although the node's own limits change.
    await during(store("c").node.takeSnapshot());
    await start("c", {});
    for (const [command, session] of opened) {
      const wallTime = clock.wallTime();
      await during(
        store("b").node.propose({ type: "command", session, sequence: 2, ackedThrough: 0, wallTime, command }),
      );
    }
    expect(states()).toEqual(IDS.map(() => ".ac".replace(refused, "")));
  });
});

describe("two versions of a reducer", () => {
  let warnings: Disposable;
  afterEach(() => warnings[Symbol.dispose]());
  beforeEach(async () => {
    warnings = catchWarnings(/RXRAFT_VERSION_OF_MISSING/);
    for (const id of IDS) await start(id, { version: 1 });
    await during(store("a").dispatch("o"));
  });

  it("S99 old nodes stop applying, report it, hand leadership over, and catch up after their upgrade", async () => {
    await start("c", { version: 2 });
    await during(store("b").dispatch("o"));
    expect(store("c").node.metrics.value.role).toBe("follower");

    const { index } = await during(store("c").dispatch("N"));
    await during(store("c").dispatch("o"));
    expect(states()).toEqual(["oo", "oo", "ooNo"]);
    const report = { version: 1, neededVersion: 2, index };
    expect(events.filter(({ type }) => type === "ApplyingStopped")).toMatchObject([report, report]);
    await expect(during(store("a").dispatch("x"))).rejects.toThrow(
      /needs version 2.*restart it with the newer version/,
    );
    await expect(store("a").node.read()).rejects.toThrow(OutdatedError);

    await start("a", { version: 1 });
    await start("c", { version: 2 }); // needs the vote of an old node
    await during(store("c").dispatch("N"));
    expect(states()).toEqual(["oo", "oo", "ooNoN"]);

    for (const id of ["a", "b"]) await start(id, { version: 2 });
    await during(store("a").dispatch("!"));
    expect(states()).toEqual(IDS.map(() => "ooNoN!"));
  });

  it("S99 a pending dispatch ends at once when its node stops applying", async () => {
    await start("c", { version: 2 });
    await during(store("c").node.transferLeadership("c"));
    await during(store("a").dispatch("o")); // opens the session
    const newer = store("c").node.propose({ type: "plain", command: "N" });
    await expect(during(store("a").dispatch("o"))).rejects.toMatchObject({ reason: "stopped" });
    await newer;
  });

  it("S99 an old node stays paused, and runs no job when it leads as the last resort", async () => {
    await start("c", { version: 2 });
    await during(store("c").dispatch("N"));
    const old = ["a", "b"].map((id) => store(id).node);
    const job = jest.fn(() => []);
    for (const node of old) {
      node.resumeElections();
      whileLeader(node, job).subscribe();
    }
    network.isolate("c");
    await clock.advance(20_000);
    expect(old.map(({ metrics }) => metrics.value.electionsPaused)).toEqual([true, true]);
    expect(old.filter(({ metrics }) => metrics.value.leadership?.leaseValid === true)).toHaveLength(1);
    expect(job).not.toHaveBeenCalled();
  });

  it("S99 an old node stores a newer snapshot without reading it, and still counts for the majority", async () => {
    for (const id of ["a", "b"]) await start(id, { version: 2 });
    network.isolate("c");
    await during(store("a").dispatch("N"));
    for (const { node } of ["a", "b"].map(store)) node.compactLog((await during(node.takeSnapshot())).last.index);
    await during(store("b").stop());
    network.heal();

    for (const nextVersion of [1, 2]) {
      await during(store("a").dispatch("o"));
      const { node } = store("c");
      expect(node.metrics.value).toMatchObject({ runningState: "running", isOutdated: true });
      await expect(node.read(undefined, { consistency: "stale" })).rejects.toThrow("the snapshot needs version 2");
      await expect(node.takeSnapshot()).rejects.toThrow(OutdatedError);
      await start("c", { version: nextVersion });
    }
    await during(store("c").dispatch("!"));
    expect(store("c").state.value).toBe("oNoo!");
  });

  it("S99 a node can go back to the old version until the first new action", async () => {
    await start("c", { version: 2 });
    await during(store("a").dispatch("o"));
    await during(store("c").node.takeSnapshot());
    await start("c", { version: 1 });
    await during(store("c").dispatch("o"));
    expect(states()).toEqual(IDS.map(() => "ooo"));
  });
});

it("S99 a caller can't give a command a version of its own", async () => {
  for (const id of IDS) await start(id, { version: 0 });
  await during(store("a").dispatch("o"));
  await during(store("a").node.propose({ type: "plain", command: "o", version: 9 }));
  expect(states()).toEqual(IDS.map(() => "oo"));
});

it.each([
  ["undefined", (): unknown => undefined],
  ["a promise", (): unknown => Promise.reject(new Error("late"))],
])("S99 a reducer that returns %s refuses the action", async (text, result) => {
  using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  for (const id of IDS) await start(id, { initial: "kept", reducer: () => result() as string });
  const dispatched = during(store("a").dispatch("x"));
  await expect(dispatched).rejects.toThrow(ActionRefusedError);
  await expect(dispatched).rejects.toMatchObject(bugWith(`it returned ${text}`));
  expect(states()).toEqual(IDS.map(() => "kept"));
});
