import { spawn } from "node:child_process";
import { once } from "node:events";
import { count, lastValueFrom, take } from "rxjs";
import { waitFor } from "../../../lib/index.js";
import { freeAddresses, IsolatedNodes } from "../../node/isolate/fixture.js";
import { long } from "../../support/long.js";
import { transpile } from "../../support/transpile.js";

describe("a node in a worker thread", () => {
  let nodes: IsolatedNodes;
  beforeEach(() => {
    nodes = new IsolatedNodes();
  });
  afterEach(() => nodes.dispose());

  long(it)(
    "S116 with the default options, calls of other nodes go on while the leader's application is blocked",
    async () => {
      const program = "spec/node/isolate/children/blocked-leader.ts";
      const [a = "", b = ""] = await freeAddresses(2);
      const { node } = nodes.make("b", b);
      await node.start();
      const leader = spawn(process.execPath, [transpile([program]).file(program), nodes.directoryOf("a"), a, b]);
      try {
        expect(String(await once(leader.stdout, "data"))).toBe("blocked\n");
        await waitFor(node, ({ applied, unreachable }) => applied.index >= 3 && !("a" in unreachable), {
          timeoutMs: 600_000,
        });
        expect((await node.propose("one")).value).toBe(1);
        expect((await node.propose("two")).value).toBe(2);
        expect(await node.read("")).toEqual(["one", "two"]);
        leader.stdin.write("go on");
        expect(String(await once(leader.stdout, "data"))).toBe("one,two\n");
        expect(await once(leader, "exit")).toEqual([0, null]);
      } finally {
        leader.kill("SIGKILL");
      }
    },
  );

  long(it)("S116 a leader whose application hangs hands over", async () => {
    // All three share this thread, so only the leader may count its block as a hang. A hung follower would decline.
    const [{ events }] = await nodes.three({}, { bounds: { holdBytes: Infinity, failBytes: Infinity, hungMs: 500 } });
    while (!events.some(({ type }) => type === "LeadershipLost")) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_000);
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
    expect(events).toContainEqual(expect.objectContaining({ type: "LeadershipLost", reason: "transferred" }));
  });

  it("S114 many subscribers of the log share one bound, and each gets every entry", async () => {
    const { node } = await nodes.leaderAlone({ bounds: { holdBytes: 4 << 20, failBytes: 4 << 20, hungMs: 600_000 } });
    await node.proposeBatch(["x", "y"].map((letter) => letter.repeat(200_000)));
    const counts = Array.from({ length: 50 }, () => lastValueFrom(node.committed().pipe(take(2), count())));
    await new Promise(setImmediate);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
    expect(await Promise.all(counts)).toEqual(new Array(50).fill(2));
    await expect(node.propose("z")).resolves.toMatchObject({ value: 3 });
  });

  it("a subscriber of the log gets the command that was applied just before a stop", async () => {
    const { node } = await nodes.leaderAlone();
    const last = lastValueFrom(node.committed());
    await node.propose("last");
    await node.stop();
    expect(await last).toMatchObject({ command: "last" });
  });

  it("S114 pending proposals are bounded in bytes before they reach the node's thread", async () => {
    const { node } = await nodes.leaderAlone({ maxPendingBytes: 1_000 });
    const first = node.propose("x".repeat(600));
    await expect(node.propose("y".repeat(600))).rejects.toThrow("maxPendingBytes");
    await first;
    await expect(node.propose("z".repeat(600))).resolves.toMatchObject({ value: 2 });
  });

  it("S115 a slow state machine gets short slices, although it runs in another thread", async () => {
    const { node, machine } = await nodes.leaderAlone();
    const lengths: number[] = [];
    machine.apply = ({ length }) => {
      lengths.push(length);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * length);
      return new Array<number>(length).fill(0);
    };
    await node.proposeBatch(new Array<string>(40).fill("x"));
    expect(lengths[1]).toBeLessThanOrEqual(2);
  });

  long(it)(
    "S73 a leader keeps its leadership while the application blocks the main thread for ten election timeouts",
    async () => {
      const electionTimeoutMinMs = 500;
      const cluster = await nodes.three({ electionTimeoutMinMs, electionTimeoutMaxMs: 1000, heartbeatIntervalMs: 60 });
      const [leader, follower] = cluster;
      await leader.node.propose("before");
      const { term } = leader.node.metrics.value;
      const seen = cluster.map(({ events }) => events.length);

      // This blocks the application's thread without using processor time, which the nodes' threads need.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10 * electionTimeoutMinMs);

      expect((await follower.node.propose("after")).term).toBe(term);
      expect(leader.node.metrics.value).toMatchObject({ term, role: "leader", leadership: { term } });
      for (const [at, { node, events }] of cluster.entries()) {
        expect(node.metrics.value).toMatchObject({ term, leaderId: leader.node.id });
        // No event is missing, and none reports a change of leader.
        expect(events.map(({ seq }) => seq)).toEqual(events.map((_, index) => index + 1));
        const lost = events
          .slice(seen[at])
          .filter(
            ({ type }) =>
              type === "LeadershipLost" || type === "LeaderLost" || type === "RoleChanged" || type === "TermAdvanced",
          );
        expect(lost).toEqual([]);
      }
    },
  );
});
