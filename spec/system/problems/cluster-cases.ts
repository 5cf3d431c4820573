import { rmSync } from "node:fs";
import type { CLUSTER_PROBLEMS } from "../../../lib/events/problems/cluster-rules.js";
import { joinProblems } from "../../../lib/events/problems/join.js";
import {
  type Committed,
  MemoryDisk,
  MemoryStorage,
  openReplicated,
  type RaftNode,
  TimeoutError,
  waitFor,
} from "../../../lib/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { NOTES } from "../../ops/http/served-cluster.js";
import { Authority } from "../../support/certificates.js";
import { defined } from "../../support/defined.js";
import { KvCluster } from "../../support/kv-cluster.js";
import { reservePorts } from "../../support/ports.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { restore } from "../../support/operator-mistakes.js";
import type { Cases } from "./case.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { MemoryCluster } from "../../support/memory-cluster.js";
import { ThreadedCluster } from "../../support/threaded-cluster.js";
import { peersDiffer } from "./peers-case.js";

const DAY_MS = 86_400_000;

async function ledByA(program = NOTES) {
  const cluster = await RolloutCluster.started(program);
  await cluster.lead("a");
  await cluster.dispatch(["ann", "hi"]);
  return cluster;
}

/** The metrics of a sole member on a real port, once it leads. */
async function soleOnTcp(optionsFor: (port: number) => object) {
  const [port = 0] = await reservePorts(1);
  const node = {
    id: "a",
    peers: { a: `127.0.0.1:${port}` },
    dataDir: temporaryDirectory(),
    isolate: false,
    ...optionsFor(port),
  };
  await using store = await openReplicated({ ...NOTES, node });
  await store.dispatch(["ann", "hi"]);
  return [store.metrics.value];
}

function whenHealthy(node: Pick<RaftNode<never, unknown>, "events" | "metrics">) {
  return waitFor(
    node,
    ({ problems, membership }) => problems?.length === 0 && membership.committed.voters.length === 3,
    { timeoutMs: 60_000 },
  );
}

export const CLUSTER_CASES: Cases<Omit<typeof CLUSTER_PROBLEMS, "clusterUnavailable">> = {
  peersDiffer,

  async nodeFailed({ sees, seesHealth }) {
    const cluster = await ledByA();
    const storage = new MemoryStorage(cluster.disks.get("c"));
    await cluster.start("c", { ...NOTES, node: { storage, onUnhandledError: jest.fn() } });
    jest.spyOn(storage, "append").mockRejectedValue(new Error("EIO: /secret/path"));
    await cluster.dispatch(["bob", "hi"]);
    await cluster.settle();
    expect(JSON.stringify(await sees(cluster.running, "c"))).not.toContain("secret");
    cluster.crash("c");
    await cluster.start("c", NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async removed({ sees, seesHealth }) {
    const cluster = await ledByA();
    await cluster.run(cluster.store("a").node.changeMembership({ remove: ["c"] }));
    await cluster.settle(15_000);
    await sees(cluster.running, "c");
    await cluster.run(cluster.store("a").node.changeMembership({ add: { c: { address: "c" } } }));
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async unfit({ sees, seesHealth }) {
    class SlowMachine extends ListMachine {
      override async apply(batch: readonly Committed<string>[]) {
        await new Promise<void>((resolve) => cluster.clock.schedule(10 * batch.length, resolve));
        return super.apply(batch);
      }
    }
    const settings = (id: string) => (id === "c" ? { stateMachine: new SlowMachine(), maxApplyBytes: 4_000 } : {});
    const cluster: MemoryCluster = await MemoryCluster.started({ settings });
    const nodes = cluster.runs.map(({ node }) => node);
    const burst = (await cluster.leader()).node.proposeBatch(new Array<string>(2_000).fill("x"), { timeoutMs: 60_000 });
    await cluster.advance(10_000);
    await sees(nodes, "c");
    await cluster.advance(15_000);
    await burst;
    await seesHealth(nodes);
    await cluster.stop();
  },

  async applyStalled({ sees, seesHealth }) {
    const cluster = await MemoryCluster.started();
    const nodes = cluster.runs.map(({ node }) => node);
    const leader = await cluster.leader();
    const { id, machine } = defined(cluster.others(leader)[0]);
    let finish = (): void => undefined;
    jest.spyOn(machine, "apply").mockReturnValueOnce(new Promise((resolve) => (finish = () => resolve([1]))));
    await Promise.all([leader.node.propose("x"), cluster.advance(40_000)]);
    await seesHealth(nodes);
    await cluster.advance(10_000);
    await sees(nodes, id);
    finish();
    await cluster.advance(1_000);
    await seesHealth(nodes);
    await cluster.stop();
  },

  async callStalled({ sees, seesHealth }) {
    using warnings = catchWarnings(/RXRAFT_CALL_STALLED/);
    const cluster = await MemoryCluster.started();
    const nodes = cluster.runs.map(({ node }) => node);
    const { id, machine, node } = await cluster.leader();
    let finish = (): void => undefined;
    const stream = new ReadableStream<Uint8Array>({ start: (source) => void (finish = () => source.close()) });
    jest.spyOn(machine, "snapshot").mockReturnValueOnce(stream as never);
    const taking = node.takeSnapshot();
    await cluster.advance(590_000);
    await seesHealth(nodes);
    await cluster.advance(20_000);
    expect((await sees(nodes, id)).message).toContain("`snapshot`");
    expect(warnings).toHaveLength(1);
    finish();
    await Promise.all([taking, cluster.advance(10_000)]);
    await seesHealth(nodes);
    await cluster.stop();
  },

  async callsFailing({ sees, seesHealth }) {
    const cluster = await ledByA();
    cluster.network.intercept((from, _to, { type }) =>
      from === "c" && type === "forwardRequest" ? "drop" : "deliver",
    );
    for (let second = 0; second < 80; second += 10)
      await expect(cluster.run(cluster.store("c").read())).rejects.toThrow(TimeoutError);
    await sees(cluster.running, "c");
    cluster.network.intercept(null);
    await cluster.run(cluster.store("c").read());
    await cluster.settle();
    expect((await sees(cluster.running, "c")).isPartial).toBe(true); // one success proves little
    for (let second = 0; second < 15; second += 1) {
      await cluster.run(cluster.store("c").read());
      await cluster.settle(1_000);
    }
    await seesHealth(cluster.running);
  },

  async pausedLeader({ sees, seesHealth }) {
    const cluster = await ledByA();
    for (const id of "bc") cluster.store(id).node.pauseElections();
    cluster.crash("a");
    await cluster.settle(30_000);
    const { node } = await cluster.leader();
    await sees(cluster.running, node.id);
    await cluster.start("a", NOTES);
    await cluster.settle(30_000);
    await seesHealth(cluster.running);
  },

  async twoClusters({ sees, seesHealth }) {
    const cluster = await KvCluster.open("abc");
    const nodes = () => ["a", "b", "c"].map((id) => cluster.server(id).node);
    const emptyA = async () => {
      await cluster.server("a").stop();
      rmSync(cluster.pathOf("a"), { recursive: true });
    };
    try {
      await saveBackup(cluster.server("a").node, cluster.pathOf("backup"));
      await emptyA();
      await restoreBackup(cluster.pathOf("backup"), {
        id: "a",
        clusterId: "c",
        peers: cluster.peers,
        dataDir: cluster.pathOf("a"),
      });
      await cluster.start("a");
      await waitFor(cluster.server("a").node, ({ foreignPeers }) => foreignPeers?.length === 2, { timeoutMs: 60_000 });
      await sees(nodes(), "a");
      await emptyA();
      await cluster.start("a");
      for (const node of nodes()) await whenHealthy(node);
      await seesHealth(nodes());
    } finally {
      await cluster.close();
    }
  },

  async awaitsMembers({ sees, seesHealth }) {
    const cluster = await MemoryCluster.started({ ids: ["a", "b"] });
    cluster.crash("b");
    await restore(cluster, "a");
    await cluster.advance(1_000);
    await sees([cluster.node("a")], "cluster");
    cluster.empty("b");
    await cluster.start("b");
    await cluster.advance(5_000);
    await seesHealth([cluster.node("a"), cluster.node("b")]);
    await cluster.stop();
  },

  async leaderUnknown({ sees, seesHealth }) {
    const cluster = await ledByA();
    cluster.crash("a");
    cluster.network.partition(["b"], ["c"]);
    await cluster.settle(5_000);
    await sees(cluster.running, "b", "No majority");
    cluster.network.heal();
    await cluster.start("a", NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async noCluster({ sees, seesHealth }) {
    const cluster = new RolloutCluster();
    await cluster.start("a", NOTES);
    await cluster.settle(60_000);
    await sees(cluster.running, "a", "No cluster yet");
    for (const id of "bc") await cluster.start(id, NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async awaitsVote({ sees, seesHealth }) {
    const cluster = await ledByA();
    await cluster.stop("c");
    cluster.disks.set("c", new MemoryDisk());
    const store = await cluster.start("c", NOTES);
    const waiting = await cluster.run(waitFor(store, ({ problems }) => problems?.[0]?.code === "awaitsVote"));
    await cluster.settle();
    await sees([cluster.store("a"), cluster.store("b"), waiting], "c");
    await seesHealth(cluster.running);
  },

  async clockWrong({ sees, seesHealth }) {
    const cluster = await ledByA({ ...NOTES, context: true } as never);
    cluster.member("c").clock.wallOffsetMs = -5_000;
    await cluster.settle(30_000);
    await sees(cluster.running, "c");
    cluster.member("c").clock.wallOffsetMs = 0;
    await cluster.settle(30_000);
    await seesHealth(cluster.running);
  },

  async portExposed({ sees, seesHealth }) {
    using _warnings = catchWarnings(/RXRAFT_PORT_EXPOSED/);
    await sees(await soleOnTcp((port) => ({ listen: `0.0.0.0:${port}`, secret: "none" })), "a");
    await seesHealth(await soleOnTcp((port) => ({ listen: `0.0.0.0:${port}`, secret: "0123456789abcdef".repeat(4) })));
  },

  async certificateExpiring({ sees, seesHealth }) {
    using _warnings = catchWarnings(/RXRAFT_CERTIFICATE_EXPIRES/);
    const validFor = (days: number) => () => {
      const validity = {
        validFrom: new Date(Date.now() - 90 * DAY_MS),
        validUntil: new Date(Date.now() + days * DAY_MS),
      };
      return {
        clusterId: "shop",
        tls: new Authority("ca").issue({ name: "a", uris: ["rxraft://shop/a"], ...validity }),
      };
    };
    await sees(await soleOnTcp(validFor(3)), "a");
    await seesHealth(await soleOnTcp(validFor(90)));
  },

  async certificateRefused({ sees, seesHealth }) {
    const [port = 0] = await reservePorts(1);
    const authority = new Authority("ca");
    let tls = authority.node("rxraft", "a");
    const node = { id: "a", peers: { a: `127.0.0.1:${port}` }, dataDir: temporaryDirectory(), tls: () => tls };
    await using store = await openReplicated({ ...NOTES, node });
    await store.dispatch(["ann", "hi"]);
    tls = { ...new Authority("another").node("rxraft", "a"), ca: authority.pem };
    await waitFor(store, ({ problems }) => problems.length > 0, { timeoutMs: 60_000 });
    expect((await sees([store.metrics.value], "a")).message).toContain("ca does not accept cert");
    tls = authority.node("rxraft", "a");
    await waitFor(store, ({ problems }) => problems.length === 0, { timeoutMs: 60_000 });
    await seesHealth([store.metrics.value]);
  },

  async memberUnreachable({ sees, seesHealth }) {
    const cluster = await ledByA();
    cluster.crash("c");
    await cluster.settle();
    expect((await sees(cluster.running, "c")).message).toBe("a can't reach c: peer stopped.");
    await cluster.start("c", NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async memberBehind({ sees, seesHealth }) {
    const cluster = await ledByA();
    cluster.network.intercept((_from, to, { type }) => (to === "c" && type === "append" ? "drop" : "deliver"));
    await cluster.dispatch(["bob", "hi"]);
    await cluster.settle(40_000);
    await sees(cluster.running, "c");
    cluster.network.intercept(null);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async memberHung({ sees, seesHealth }) {
    const stateMachine = () => Object.assign(new ListMachine(), { comparable: () => ({ data: 0 }) });
    const cluster = new ThreadedCluster({ settings: () => ({ stateMachine: stateMachine() }) });
    const [leader, other, hung] = await cluster.start();
    hung.application.freeze();
    await cluster.clock.advance(62_000);
    expect((await sees([leader.node, other.node], hung.node.id)).nextStep).toMatch(/^Restart/);
    const joined = joinProblems([leader.node.metrics.value], [hung.node.id]);
    expect(joined.map(({ code }) => code)).toEqual(["memberHung"]);
    hung.application.thaw();
    await cluster.clock.advance(8_000);
    await seesHealth(cluster.members.map(({ node }) => node));
  },

  async noLeader({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(NOTES);
    for (const id of "bc") cluster.crash(id);
    await cluster.settle(15_000);
    await sees(cluster.running, "a", "No majority");
    for (const id of "bc") await cluster.start(id, NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },
};
