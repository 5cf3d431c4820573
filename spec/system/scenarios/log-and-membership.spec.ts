import { configurationOf, encodeConfiguration, type Configuration } from "../../../lib/core/configuration.js";
import type { Entry } from "../../../lib/core/entry.js";
import type { Append, InstallSnapshot } from "../../../lib/core/messages.js";
import { CoreCluster, entryOf } from "../../support/core-cluster.js";

const THREE = configurationOf({ a: "a:1", b: "b:1", c: "c:1" });
const WITH_D: Configuration = { ...THREE, learners: ["d"], nodes: { ...THREE.nodes, d: { address: "d:1" } } };
const JOINT: Configuration = { voters: ["a", "c"], votersOutgoing: ["a", "b", "c"], learners: [], nodes: THREE.nodes };
const WITHOUT_B: Configuration = configurationOf({ a: "a:1", c: "c:1" });

const change = (index: number, term: number, configuration: Configuration): Entry => ({
  index,
  term,
  kind: "configuration",
  payload: encodeConfiguration(configuration),
});

const append = (
  term: number,
  previous: { index: number; term: number },
  entries: readonly Entry[],
  commit = 0,
): Append => ({ type: "append", term, round: 1, previous, commit, entries });

const snapshotAt = (
  index: number,
  configuration: Configuration,
  configurationIndex: number,
  fields: Partial<InstallSnapshot> = {},
): InstallSnapshot => ({
  type: "installSnapshot",
  term: 2,
  round: 1,
  snapshot: { last: { index, term: 1 }, configuration, configurationIndex, bytes: 1 },
  attempt: 1,
  offset: 0,
  data: new Uint8Array(1),
  checksum: 0,
  done: true,
  ...fields,
});

function effective(cluster: CoreCluster, id: string): unknown {
  const { index, configuration } = cluster.status(id).effective;
  return [index, configuration];
}

describe("S35 when a configuration entry is cut from the log, the configuration before it is in force again", () => {
  // thesis §4.1
  it("the previous configuration comes from an earlier entry, or is the initial configuration", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", append(2, { index: 1, term: 1 }, [change(2, 2, WITH_D), change(3, 2, WITHOUT_B)]));
    expect(effective(cluster, "b")).toEqual([3, WITHOUT_B]);
    expect(cluster.status("b").role).toBe("learner");
    cluster.inject("c", "b", append(3, { index: 2, term: 2 }, [entryOf(3, 3)]));
    expect(effective(cluster, "b")).toEqual([2, WITH_D]);
    expect(cluster.status("b").role).toBe("follower");
    cluster.inject("a", "b", append(4, { index: 1, term: 1 }, [entryOf(2, 4)]));
    expect(effective(cluster, "b")).toEqual([1, THREE]);
    cluster.settle();
    cluster.restart("b");
    expect(effective(cluster, "b")).toEqual([1, THREE]);
  });

  it("the previous configuration comes from the snapshot if its entry was compacted", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", snapshotAt(50, WITH_D, 20));
    cluster.persist("b");
    cluster.step("b", ...cluster.node("b").install(snapshotAt(50, WITH_D, 20)));
    cluster.inject("a", "b", append(2, { index: 50, term: 1 }, [change(51, 2, WITHOUT_B)]));
    expect(effective(cluster, "b")).toEqual([51, WITHOUT_B]);
    cluster.inject("c", "b", append(3, { index: 50, term: 1 }, [entryOf(51, 3)]));
    expect(effective(cluster, "b")).toEqual([20, WITH_D]);
  });

  it("a committed configuration is never cut", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", append(2, { index: 1, term: 1 }, [change(2, 2, WITH_D)], 2));
    expect(cluster.status("b").committedConfiguration).toEqual({ index: 2, configuration: WITH_D });
    const contradiction = append(3, { index: 1, term: 1 }, [entryOf(2, 3)]);
    expect(() => cluster.inject("c", "b", contradiction)).toThrow("this server has committed term 2 at this index");
    expect(effective(cluster, "b")).toEqual([2, WITH_D]);
  });

  it("a configuration that is appended but not committed is in force after a restart", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", append(2, { index: 1, term: 1 }, [change(2, 2, WITH_D)]));
    cluster.persist("b");
    cluster.restart("b");
    expect(effective(cluster, "b")).toEqual([2, WITH_D]);
    expect(cluster.status("b").committedConfiguration.index).toBe(0);
  });
});

describe("S36 a snapshot can hold a joint configuration, and a receiver that is only an outgoing voter accepts it", () => {
  // §6, §7
  it("the receiver stays a voter, and an election needs both majorities", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", snapshotAt(50, JOINT, 40));
    cluster.persist("b");
    cluster.step("b", ...cluster.node("b").install(snapshotAt(50, JOINT, 40)));
    expect(cluster.status("b")).toMatchObject({
      role: "follower",
      committed: { index: 50 },
      committedConfiguration: { index: 40, configuration: JOINT },
    });
    cluster.timeout("b");
    const grant = { type: "preVoteReply", term: 3, granted: true } as const;
    cluster.inject("a", "b", grant); // b has two of three outgoing votes, but one of two incoming votes
    expect(cluster.status("b").role).toBe("preCandidate");
    cluster.inject("c", "b", grant);
    expect(cluster.status("b").role).toBe("candidate");
  });
});

describe("S42 a follower that already has a snapshot's last entry advances its commit index and keeps the entries after it", () => {
  it("the follower installs nothing, and acknowledges the snapshot's last entry", () => {
    const cluster = new CoreCluster({ logs: { b: [1, 1, 1, 1, 1] } });
    cluster.inject("a", "b", snapshotAt(3, THREE, 1));
    cluster.persist("b");
    expect(cluster.status("b")).toMatchObject({
      committed: { index: 3 },
      lastLog: { index: 5 },
      snapshot: { index: 0 },
    });
    expect(cluster.node("b").snapshotChunks).toEqual([]);
    expect(cluster.sent("installSnapshotReply")).toMatchObject([{ installed: true, matched: 3 }]);
  });
});

describe("S43 a snapshot at or below the commit index is ignored, and acknowledged with the commit index", () => {
  it("a stale snapshot with another configuration changes nothing", () => {
    const cluster = new CoreCluster({ logs: { b: [1, 1, 1, 1, 1] } });
    cluster.inject("a", "b", append(2, { index: 5, term: 1 }, [], 5));
    cluster.inject("a", "b", snapshotAt(2, WITH_D, 2));
    cluster.persist("b");
    expect(cluster.sent("installSnapshotReply")).toMatchObject([{ installed: true, matched: 5 }]);
    expect(cluster.status("b")).toMatchObject({
      lastLog: { index: 5 },
      snapshot: { index: 0 },
      effective: { index: 1 },
    });
  });

  it("an installation that ends after the log has caught up changes nothing", () => {
    const cluster = new CoreCluster({ logs: { b: [1, 1, 1, 1, 1] } });
    cluster.inject("a", "b", append(2, { index: 5, term: 1 }, [], 5));
    cluster.step("b", { type: "snapshotInstalled", snapshot: snapshotAt(4, WITH_D, 2).snapshot });
    expect(cluster.status("b")).toMatchObject({
      lastLog: { index: 5 },
      snapshot: { index: 0 },
      effective: { index: 1 },
    });
  });
});

describe("S44 if a new term begins while a node installs a snapshot, the node sends no reply of the old term", () => {
  it("the node acknowledges the installed snapshot to the new leader", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", snapshotAt(50, THREE, 1));
    cluster.inject("c", "b", { type: "heartbeat", term: 3, round: 4, commit: 0 });
    cluster.persist("b");
    cluster.take();
    cluster.step("b", ...cluster.node("b").install(snapshotAt(50, THREE, 1)));
    expect(cluster.wire.map(({ to }) => to)).toEqual(["c", "c"]);
    expect(cluster.sent("installSnapshotReply")).toMatchObject([{ term: 3, round: 4, installed: true, matched: 50 }]);
    expect(cluster.sent("appendReply")).toMatchObject([{ term: 3, matched: 50 }]);
  });

  it("the node sends no acknowledgement before the new term is durable, or if it knows no leader", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", snapshotAt(50, THREE, 1));
    cluster.inject("c", "b", { type: "heartbeat", term: 3, round: 4, commit: 0 });
    cluster.step("b", { type: "snapshotInstalled", snapshot: snapshotAt(50, THREE, 1).snapshot });
    expect(cluster.wire).toEqual([]);
    cluster.inject("a", "b", { type: "voteRequest", term: 4, lastLog: { index: 99, term: 3 }, transfer: true });
    cluster.node("b").disk.install(snapshotAt(50, THREE, 1).snapshot);
    cluster.persist("b");
    expect(cluster.wire.map(({ to, message }) => [to, message.type])).toEqual([["a", "voteReply"]]);
  });
});
