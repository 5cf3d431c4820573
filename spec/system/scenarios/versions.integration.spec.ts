import { FORMAT } from "../../../lib/core/versions.js";
import {
  ConfigError,
  createRaftNode,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  openReplicated,
  type OpenReplicatedOptions,
  OutdatedError,
  type RaftEvent,
  replicatedMachine,
  type ReplicatedStore,
  sessionCodec,
  StoppedError,
  TimeoutError,
  type Transport,
  withSessions,
} from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { catchWarnings } from "../../support/warnings.js";

type State = readonly unknown[];
type Store = ReplicatedStore<State, string>;

interface Settings extends Partial<Omit<OpenReplicatedOptions<State, string>, "node">> {
  /** Sends no reports of versions, like an older rxraft. */
  readonly isSilent?: boolean;
  readonly joins?: boolean;
}

const IDS = ["a", "b", "c"];
const PEERS = { a: "", b: "", c: "" };
/** Version 1 adds the action "new". */
const UPGRADED: Settings = { version: 1, versionOf: (action) => (action === "new" ? 1 : 0) };

let clock: ManualClock;
let network: MemoryNetwork;
let disks: Map<string, MemoryDisk>;
let stores: Map<string, Store>;
let events: RaftEvent[];

beforeEach(() => {
  clock = new ManualClock();
  network = new MemoryNetwork({ clock, seed: 1 });
  disks = new Map([...IDS, "d"].map((id) => [id, new MemoryDisk({ clock })]));
  stores = new Map();
  events = [];
});
afterEach(() => during(Promise.all([...stores.values()].map((each) => each.stop()))));

const store = (id: string): Store => defined(stores.get(id));
const states = (): State[] => IDS.map((id) => store(id).state.value);
const agreed = (id: string): unknown => store(id).metrics.value.versions?.agreed;
const leader = (): Store => defined([...stores.values()].find(({ metrics }) => metrics.value.role === "leader"));

/** Lets time pass until the promise is settled, and then until all nodes know the outcome. */
async function during<T>(work: Promise<T>): Promise<T> {
  const outcome = outcomeOf(work);
  while (outcome.state === "pending") await clock.advance(50);
  await clock.advance(200);
  return work;
}

function reducer(state: State, action: string): State {
  if (action === "reverse") return [{ earlier: state }];
  return [...state, action === "buffer" ? Buffer.from("c0ffee", "hex") : action];
}

function withoutReports(transport: Transport): Transport {
  const send = transport.send.bind(transport);
  transport.send = (to, message) => {
    if (message.type !== "forwardRequest" || message.id !== 0) send(to, message);
  };
  return transport;
}

async function start(id: string, { isSilent = false, joins = false, ...settings }: Settings = {}): Promise<void> {
  if (stores.has(id)) await during(store(id).stop());
  const node = {
    id,
    ...(joins ? {} : { peers: PEERS }),
    storage: new MemoryStorage(defined(disks.get(id))),
    transport: isSilent ? withoutReports(network.transport()) : network.transport(),
    reporter: { report: (event: RaftEvent) => void events.push(event) },
    seed: id.charCodeAt(0),
    clock,
  };
  stores.set(id, await during(openReplicated<State, string>({ node, reducer, initial: [], ...settings })));
}

async function found(settings: Readonly<Record<string, Settings>> = {}): Promise<void> {
  for (const id of IDS) await start(id, settings[id]);
  await during(store("a").read());
}

describe("the version of a reducer", () => {
  it("keeps all nodes serving while one of three is upgraded, dispatches, and is rolled back", async () => {
    await found();
    await start("c", UPGRADED);
    for (const id of ["c", "a", "b"]) await during(store(id).dispatch(id));
    await start("c");
    for (const id of IDS) await during(store(id).dispatch(id));
    expect(states()).toEqual(IDS.map(() => ["c", "a", "b", "a", "b", "c"]));
  });

  it.each(["a", "c"])(
    "fails a new action on %s at its time limit, without effect, and names the old members",
    async (id) => {
      await found();
      await start(id, UPGRADED);
      await during(store(id).dispatch("old"));
      if (leader() !== store("a")) await during(leader().node.transferLeadership("a"));
      const outcome = outcomeOf(store(id).dispatch("new", { timeoutMs: 3000 }));
      await clock.advance(2990);
      expect(outcome.state).toBe("pending");
      await clock.advance(20);
      const others = IDS.filter((other) => other !== id).join(", ");
      expect(outcome).toMatchObject({
        error: { name: "TimeoutError", message: expect.stringContaining(`but ${others} did not report it`) as string },
      });

      for (const other of IDS.filter((each) => each !== id)) await start(other, UPGRADED);
      await clock.advance(5000);
      expect(states()).toEqual(IDS.map(() => ["old"]));
      expect(agreed(id)).toEqual({ machine: 0, format: FORMAT });
    },
  );

  it("lets a waiting action take effect once the last member is upgraded, and older actions pass it", async () => {
    await found({ a: { ...UPGRADED, sessions: { maxResultsPerSession: 1 } }, b: UPGRADED });
    const waiting = store("a").dispatch("new", { timeoutMs: 60_000 });
    await during(store("a").dispatch("old"));
    expect(leader().metrics.value.versions?.heldBackBy).toEqual(["c"]);
    await start("c", UPGRADED);
    await during(waiting);
    expect(states()).toEqual(IDS.map(() => ["old", "new"]));
    expect(IDS.map(agreed)).toEqual(IDS.map(() => ({ machine: 1, format: FORMAT })));
    expect(leader().metrics.value.versions?.heldBackBy).toEqual([]);
    expect(events).toContainEqual(expect.objectContaining({ type: "VersionsChanged", heldBackBy: ["c"] }));
  });

  it("does not rise until an action needs it, so all nodes can still go back", async () => {
    await found();
    for (const id of IDS) await start(id, UPGRADED);
    await during(store("a").dispatch("old"));
    await during(store("a").node.upgrade());
    for (const id of IDS) await start(id);
    expect(await during(store("b").read())).toEqual(["old"]);
    expect(agreed("b")).toEqual({ machine: 0, format: FORMAT });
  });

  it("starts at the version that all founders have", async () => {
    using _warnings = catchWarnings(/RXRAFT_VERSION_OF_MISSING/);
    await found({ a: { version: 3 }, b: { version: 2 }, c: { version: 4 } });
    expect(store("b").metrics.value.membership).toMatchObject({ committedIndex: 1 });
    expect(agreed("b")).toEqual({ machine: 2, format: FORMAT });
  });

  it("is held back by a learner until it is removed, and survives changes of the members", async () => {
    await found();
    await during(leader().node.changeMembership({ add: { d: { address: "", autoPromote: false } } }));
    for (const id of IDS) await start(id, UPGRADED);
    await expect(during(store("b").dispatch("new"))).rejects.toThrow("but d did not report it");
    await during(leader().node.changeMembership({ remove: ["d"] }));
    await during(store("b").dispatch("new"));
    await during(leader().node.changeMembership({ demote: [defined(IDS.find((id) => store(id) !== leader()))] }));
    expect(agreed("b")).toEqual({ machine: 1, format: FORMAT });
  });

  it("forgets the report of a member that has fallen silent", async () => {
    await found({ a: UPGRADED, b: UPGRADED });
    await during(store("c").dispatch("old")); // the cluster has logged the `initial` of version 0
    await start("c", UPGRADED);
    await clock.advance(2000);
    await start("c", { isSilent: true });
    await clock.advance(3000);
    await expect(during(store("b").dispatch("new"))).rejects.toThrow("but c did not report it");
  });

  it("ends the wait of an action when its signal aborts, or its node stops", async () => {
    await found({ a: UPGRADED });
    const controller = new AbortController();
    const aborted = outcomeOf(store("a").dispatch("new", { signal: controller.signal }));
    const stopped = outcomeOf(store("a").dispatch("new"));
    await clock.advance(500);
    controller.abort("enough");
    await during(store("a").stop());
    expect(aborted).toMatchObject({ error: "enough" });
    expect(stopped).toMatchObject({ error: expect.any(StoppedError) as Error });
  });

  it("also makes a proposal without a session wait", async () => {
    await found({ a: UPGRADED, b: UPGRADED });
    const propose = (): Promise<unknown> => store("b").node.propose({ type: "plain", command: "new" });
    await expect(during(propose())).rejects.toThrow(TimeoutError);
    await start("c", UPGRADED);
    await during(propose());
    expect(states()).toEqual(IDS.map(() => ["new"]));
  });

  it.each([2, -1, 0.5, undefined])("refuses an action for which versionOf returns %s", async (result) => {
    await found({ a: { version: 1, versionOf: () => result as number } });
    await expect(during(store("a").dispatch("new"))).rejects.toThrow(ConfigError);
    expect(states()).toEqual([[], [], []]);
  });
});

describe("the format of rxraft", () => {
  it("keeps a learner from voting until it has reported the format", async () => {
    await found();
    await start("d", { joins: true, isSilent: true });
    await during(leader().node.changeMembership({ add: { d: "" } }));
    await expect(during(leader().node.changeMembership({ promote: ["d"] }))).rejects.toThrow("d did not report format");
    expect(events).toContainEqual(expect.objectContaining({ type: "LearnerHeldBack", reason: "olderFormat" }));
    await start("d", { joins: true });
    await clock.advance(2000);
    expect(leader().metrics.value.membership.committed.voters).toContain("d");
  });

  it("restores a Buffer from a snapshot, and keeps allowing it for an action without the format", async () => {
    await found();
    await during(store("a").dispatch("buffer"));
    await during(store("b").node.takeSnapshot());
    await start("b");
    await during(store("a").node.propose({ type: "plain", command: "reverse" }));
    await during(store("b").read());
    expect(states()).toStrictEqual(IDS.map(() => [{ earlier: [Buffer.from("c0ffee", "hex")] }]));
  });

  it.each([
    ["a kind of session command", Uint8Array.of(99, 1, 2), sessionCodec(msgpackCodec<string>())],
    ["a format", msgpackCodec().encode({ type: "later", format: FORMAT + 1 }), undefined],
  ])("stops applying, but keeps running, at %s that only a newer rxraft knows", async (_, bytes, commandCodec) => {
    const wiring = (): {
      id: string;
      peers: { a: string };
      clock: ManualClock;
      storage: MemoryStorage;
      transport: Transport;
    } => ({
      id: "a",
      peers: { a: "" },
      clock,
      storage: new MemoryStorage(defined(disks.get("a"))),
      transport: network.transport(),
    });
    const newer = createRaftNode<Uint8Array, unknown, void, number>({
      ...wiring(),
      stateMachine: replicatedMachine((count: number) => count + 1, 0),
      commandCodec: { encode: (payload) => payload, decode: (payload) => payload },
      compare: false, // it only stands in for a newer rxraft, and has another machine
    });
    await during(newer.start());
    const { index } = await during(newer.propose(bytes));
    await during(newer.stop());

    const stateMachine = withSessions(replicatedMachine(reducer, []), { resultCodec: msgpackCodec() });
    const node = createRaftNode({ ...wiring(), stateMachine, ...(commandCodec && { commandCodec }) });
    await during(node.start());
    await clock.advance(3000);
    const reading = during(node.read());
    await expect(reading).rejects.toThrow(OutdatedError);
    await expect(reading).rejects.toThrow(new RegExp(`entry ${index} has format ${FORMAT + 1}.*upgrade rxraft`));
    expect(node.metrics.value).toMatchObject({ runningState: "running", isOutdated: true });
    await during(node.stop());
  });
});
