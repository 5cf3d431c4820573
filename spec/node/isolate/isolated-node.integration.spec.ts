import { firstValueFrom, take, toArray } from "rxjs";
import { ConfigError } from "../../../lib/base/errors.js";
import { waitFor } from "../../../lib/index.js";
import { openRaftNode } from "../../../lib/open/open.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { catchWarnings } from "../../support/warnings.js";
import { IsolatedNodes } from "./fixture.js";

describe("a node in a thread of its own", () => {
  let nodes: IsolatedNodes;
  beforeEach(() => {
    nodes = new IsolatedNodes();
  });
  afterEach(() => nodes.dispose());

  it("lists all invalid options in one error, including options that can't be sent to another thread", async () => {
    const opening = openRaftNode({
      id: "a b",
      listen: "nowhere",
      dataDir: nodes.directoryOf("a"),
      stateMachine: new ListMachine(),
      isolate: true,
      clock: { now: () => 0, wallTime: () => 0, schedule: () => () => undefined, yield: () => undefined },
      turnObserver: () => undefined,
      tls: () => ({ ca: "", cert: "", key: "" }),
    });
    const thrown: unknown = await opening.catch((error: unknown) => error);
    expect(thrown).toBeInstanceOf(ConfigError);
    expect((thrown as ConfigError).problems.map(({ option }) => option).sort()).toEqual([
      "clock",
      "id",
      "listen",
      "tls",
      "turnObserver",
    ]);
  });

  it("sends one error for the calls that are aborted together, and each caller gets its own reason", async () => {
    const { node, machine } = await nodes.leaderAlone();
    machine.apply = () => new Promise(() => undefined);
    const controllers = [new AbortController(), new AbortController()];
    const calls = controllers.flatMap(({ signal }) => ["x", "y", "z"].map((word) => node.propose(word, { signal })));
    await waitFor(node, ({ pendingProposals }) => pendingProposals === 6);
    controllers.forEach((controller, at) => controller.abort(at));
    const errors = await Promise.all(calls.map((call) => call.catch((error: unknown) => error)));
    expect([...new Set(errors)]).toMatchObject([{ cause: 0 }, { cause: 1 }]);
    using _ = catchWarnings(/RXRAFT_STILL_RUNNING: .*`apply`/);
    await node.stop();
  });

  it("limits commands to the size that its connections can carry", () => {
    expect(() => nodes.make("a", "127.0.0.1:0", { maxCommandBytes: 1 << 30 })).toThrow(
      /maxCommandBytes is 1073741824; allowed: at most 67174272,/,
    );
  });

  it("emits every committed entry of a log of 4 MB", async () => {
    const { node } = await nodes.leaderAlone();
    const long = "x".repeat(100_000);
    await node.proposeBatch(Array.from({ length: 40 }, (_, at) => `${at}${long}`));
    const seen = await firstValueFrom(node.committed().pipe(take(40), toArray()));
    expect(seen.map(({ command }) => Number.parseInt(command, 10))).toEqual(Array.from({ length: 40 }, (_, at) => at));
  });

  long(it)("takes a large snapshot, and restarts from this snapshot", async () => {
    const { node } = await nodes.leaderAlone();
    const words = Array.from({ length: 30 }, (_, at) => `${at} ${"y".repeat(100_000)}`);
    await node.proposeBatch(words);
    const { last, bytes } = await node.takeSnapshot();
    expect(bytes).toBe(words.join("\n").length);
    node.compactLog(last.index);
    await waitFor(node, ({ compacted }) => compacted.index === last.index);
    await node.stop();
    const again = await nodes.leaderAlone();
    expect(again.machine.words).toEqual(words);
    expect(again.node.metrics.value.snapshot).toEqual(last);
  });
});
