import { lastValueFrom, Subject } from "rxjs";
import {
  ConfigError,
  createRaftNode,
  FatalError,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  ofType,
  openRaftNode,
  openReplicated,
  ProposalIndeterminateError,
  type RaftEvent,
  waitFor,
} from "../../lib/index.js";
import { connect } from "../../lib/remote/client/index.js";
import { FakeNode, openTestStores } from "../../lib/testing/index.js";
import { ListMachine } from "../support/list-machine.js";
import { recorded } from "../support/recorded.js";
import { catchWarnings } from "../support/warnings.js";

type Reporter = Subject<RaftEvent>;

const SUM = { initial: 0, reducer: (sum: number, add: number) => sum + add };
const ADVICE = "reporter: (event) => subject.next(event)";

describe("a Subject that has ended", () => {
  it("is refused by the next node, once an earlier one has ended it", async () => {
    const options = { ...SUM, ids: ["a"], node: { reporter: new Subject<RaftEvent>() } };
    await (await openTestStores(options)).close();
    await expect(openTestStores(options)).rejects.toThrow(ConfigError);
  });

  it.each<[string, (reporter: Reporter) => unknown]>([
    ["createRaftNode", (reporter) => createRaftNode({ ...alone(), stateMachine: new ListMachine(), reporter })],
    [
      "openRaftNode",
      (reporter) =>
        openRaftNode({ id: "a", listen: "127.0.0.1:0", dataDir: "unused", stateMachine: new ListMachine(), reporter }),
    ],
    ["openReplicated", (reporter) => openReplicated({ ...SUM, node: { ...alone(), reporter } })],
    ["connect", (reporter) => connect("http://127.0.0.1:1", { reporter })],
    ["a FakeNode", (reporter) => new FakeNode({ reporter })],
    [
      "the connect of a test cluster",
      async (reporter) => {
        await using cluster = await openTestStores({ ...SUM, ids: ["a"] });
        await cluster.connect({ reporter });
      },
    ],
  ])("is refused as the reporter of %s", async (_, open) => {
    const [completed, failed] = [new Subject<RaftEvent>(), new Subject<RaftEvent>()];
    completed.complete();
    failed.error(new Error("the disk has failed"));
    for (const reporter of [completed, failed]) {
      const opening = Promise.resolve(reporter).then(open);
      await expect(opening).rejects.toThrow(ConfigError);
      await expect(opening).rejects.toThrow(ADVICE);
    }
  });
});

describe("a reporter that is a Subject", () => {
  it("gets the events of every run through the function that the error shows", async () => {
    const subject = new Subject<RaftEvent>();
    const { notes } = recorded(subject.pipe(ofType("NodeStarted")));
    const reporter = (event: RaftEvent) => subject.next(event);
    await using cluster = await openTestStores({ ...SUM, ids: ["a"], node: { reporter } });
    await cluster.restart("a");
    expect(notes).toHaveLength(2);
  });

  const failure = new Error("on purpose");
  const brokenStorage = () => Object.assign(new MemoryStorage(), { open: () => Promise.reject(failure) });
  const fail = (): never => {
    throw failure;
  };

  it.each<[string, (reporter: Reporter) => Promise<unknown>]>([
    [
      "the start of a plain node fails",
      async (reporter) => {
        await using node = createRaftNode({
          ...alone(),
          storage: brokenStorage(),
          stateMachine: new ListMachine(),
          reporter,
        });
        await node.start();
      },
    ],
    [
      "a store's storage fails to open",
      (reporter) => openReplicated({ ...SUM, node: { ...alone(), storage: brokenStorage(), reporter } }),
    ],
    ["onCreated throws", (reporter) => openReplicated({ ...SUM, node: { ...alone(), reporter }, onCreated: fail })],
  ])("stays open if %s, and ends with the node of the next attempt", async (_, failToOpen) => {
    const reporter = new Subject<RaftEvent>();
    const { notes } = recorded(reporter.pipe(ofType("NodeStarted")), ({ type }) => type);
    await expect(failToOpen(reporter)).rejects.toThrow("on purpose");
    expect(notes).toEqual([]);
    await (await openReplicated({ ...SUM, node: { ...alone(), reporter } })).stop();
    expect(notes).toEqual(["NodeStarted", "complete"]);
  });

  it("stays open if a store refuses its data after its node has started", async () => {
    using _warnings = catchWarnings(/RXRAFT_INITIAL_IGNORED/);
    const [disk, reporter] = [new MemoryDisk(), new Subject<RaftEvent>()];
    const open = (initial: object, options = {}) =>
      openReplicated({
        initial,
        reducer: (state: object) => state,
        node: { ...alone(), storage: new MemoryStorage(disk), ...options },
      });
    await using first = await open({ old: 1 });
    await first.dispatch(null);
    await first.stop();
    const { notes } = recorded(reporter.pipe(ofType("NodeStarted")), ({ type }) => type);
    await expect(open({ old: 1, added: 2 }, { reporter })).rejects.toThrow(ConfigError);
    await (await open({ old: 1 }, { reporter })).stop();
    expect(notes).toEqual(["NodeStarted", "NodeStarted", "complete"]);
  });

  it("errors if its node fails after it has opened", async () => {
    const reporter = new Subject<RaftEvent>();
    const stateMachine = Object.assign(new ListMachine(), { apply: fail });
    await using node = createRaftNode({ ...alone(), stateMachine, reporter });
    await node.start();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    await Promise.all([
      expect(lastValueFrom(reporter)).rejects.toThrow(FatalError),
      expect(node.propose("x")).rejects.toThrow(ProposalIndeterminateError),
    ]);
  });

  it("completes with a node that is stopped without a start", async () => {
    const reporter = new Subject<RaftEvent>();
    const { notes } = recorded(reporter.pipe(ofType("NodeStarted")));
    await createRaftNode({ ...alone(), stateMachine: new ListMachine(), reporter }).stop();
    expect(notes).toEqual(["complete"]);
  });
});

function alone() {
  return { id: "a", peers: { a: "a:1" }, storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };
}
