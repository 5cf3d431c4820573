import { encodeConfiguration } from "../../../lib/core/configuration.js";
import type { InstallSnapshot } from "../../../lib/core/messages.js";
import { HEARTBEAT_MS, MAX_TIMEOUT_MS, type CoreCluster } from "../../support/core-cluster.js";
import { change, heal, isolate, ledByA, members, membership } from "../../support/core-membership.js";
import { installSnapshot, runWithSnapshots, snapshotFrom } from "../../support/core-snapshots.js";
import { defined } from "../../support/defined.js";

/** `a` leads, and sends a snapshot to `c`, because `c` lacks entries that `a` has compacted. */
function behind(entries = 20): CoreCluster {
  const cluster = ledByA("abc");
  isolate(cluster, "c");
  cluster.propose("a", ...Array.from({ length: entries }, (_, i) => `x${i}`));
  cluster.runFor(HEARTBEAT_MS);
  cluster.step("a", ...cluster.node("a").compact(entries));
  heal(cluster);
  cluster.runFor(2 * HEARTBEAT_MS);
  expect(cluster.status("a").peers["c"]?.state).toBe("snapshot");
  expect(cluster.node("a").snapshotSends.splice(0)).toEqual(["c"]);
  return cluster;
}

const part = (chunk: InstallSnapshot, offset: number, length: number): InstallSnapshot => ({
  ...chunk,
  offset,
  data: new Uint8Array(length),
  done: offset + length >= chunk.snapshot.bytes,
});

describe("S24 a slow follower whose next entries were compacted gets a snapshot, never an append with a guessed previous term", () => {
  it("the leader sends the snapshot even if its window is full of lost appends", () => {
    const cluster = ledByA("abc", "", { options: { maxInflightMessages: 2, maxAppendBytes: 64 } });
    cluster.isCut = (from, to, type) => [from, to].includes("c") && (type === "append" || type === "appendReply");
    cluster.propose("a", ...Array.from({ length: 20 }, () => "x"));
    cluster.runFor(HEARTBEAT_MS);
    cluster.step("a", ...cluster.node("a").compact(20));
    // c answers heartbeats, so the leader notices the lost appends. But the leader has compacted their entries.
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(cluster.status("a").peers["c"]?.state).toBe("snapshot");
    expect(cluster.node("a").snapshotSends).toEqual(["c"]);
    heal(cluster);
    runWithSnapshots(cluster, 5 * HEARTBEAT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });

  it("the leader sends the snapshot even if it compacts entries while it reads them from storage", () => {
    const cluster = ledByA("abc", "", { options: { logCacheBytes: 0 } });
    cluster.isCut = (from, to) => [from, to].includes("c");
    cluster.propose("a", ...Array.from({ length: 20 }, () => "x"));
    cluster.runFor(HEARTBEAT_MS);
    heal(cluster);
    const { next = 0 } = cluster.status("a").peers["c"] ?? {};
    cluster.inject("c", "a", {
      type: "appendRejected",
      term: 2,
      round: cluster.node("a").core.round,
      rejected: next - 1,
      hint: cluster.status("c").lastLog,
    });
    const reads = cluster.node("a").answerLogReads();
    expect(reads).toMatchObject([{ type: "entriesRead", peer: "c" }]);
    // The entries from storage arrive in the same turn as the compaction. The last of them are not compacted.
    cluster.step("a", ...cluster.node("a").compact(18), ...reads);
    expect(cluster.status("a").peers["c"]?.state).toBe("snapshot");
    runWithSnapshots(cluster, 5 * HEARTBEAT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });
});

describe("S36 a snapshot can hold a joint configuration", () => {
  // §6, §7
  it("the receiver uses the joint configuration of the snapshot, also after a restart", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    cluster.settle();
    cluster.isCut = (_from, _to, type) => type === "append";
    change(cluster, "a", { promote: ["d"], remove: ["b"] });
    cluster.persist("a");
    cluster.isCut = (_from, to) => to === "b";
    cluster.runFor(2 * HEARTBEAT_MS);
    const joint = defined(
      cluster
        .node("a")
        .eventsOf("MembershipAppended")
        .find((event) => event.joint),
    );
    const { configuration, index: configurationIndex } = joint;
    const chunk: InstallSnapshot = {
      ...part(blank(cluster), 0, 8),
      snapshot: { last: { index: configurationIndex, term: 2 }, configuration, configurationIndex, bytes: 8 },
    };
    cluster.isCut = () => true;
    cluster.take();
    cluster.inject("a", "b", chunk);
    installSnapshot(cluster, "b", chunk);
    expect([membership(cluster, "b"), cluster.status("b").role]).toEqual(["acd|abc", "follower"]);
    cluster.restart("b");
    expect(membership(cluster, "b")).toBe("acd|abc");
  });

  const blank = (cluster: CoreCluster): InstallSnapshot => ({
    type: "installSnapshot",
    term: cluster.status("a").term,
    round: cluster.node("a").core.round,
    snapshot: { last: { index: 0, term: 0 }, configuration: members("abc"), configurationIndex: 1, bytes: 8 },
    attempt: 1,
    offset: 0,
    data: new Uint8Array(0),
    checksum: 0,
    done: false,
  });
});

describe("S45 if the receiver crashes during the transfer of a snapshot, the leader probes again and repeats the transfer", () => {
  it("a failed transfer is repeated only after the peer has answered again", () => {
    const cluster = behind();
    cluster.inject("a", "c", part(snapshotFrom(cluster, "a"), 0, 40));
    cluster.take();
    cluster.restart("c");
    isolate(cluster, "c");
    cluster.step("a", { type: "snapshotSendEnded", peer: "c", outcome: "failed", ms: 5 });
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(cluster.status("a").peers["c"]?.state).toBe("probe");
    expect(cluster.node("a").snapshotSends).toEqual([]);
    expect(cluster.node("a").eventsOf("SnapshotSent")).toMatchObject([{ peer: "c", outcome: "failed" }]);
    heal(cluster);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(cluster.node("a").snapshotSends).toEqual(["c"]);
    runWithSnapshots(cluster, 2 * HEARTBEAT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });

  it("a receiver that crashes between the last chunk and the installation keeps its old state", () => {
    const cluster = behind();
    const before = cluster.status("c").lastLog;
    const chunk = snapshotFrom(cluster, "a");
    cluster.inject("a", "c", chunk);
    cluster.step("c", ...cluster.node("c").stage(chunk));
    cluster.settle();
    cluster.restart("c");
    expect(cluster.status("c")).toMatchObject({ lastLog: before, snapshot: { index: 0 } });
  });
});

describe("S46 the leader can take a new snapshot while it sends an older one", () => {
  it("the new snapshot doesn't disturb the transfer, and replication continues after the snapshot that was sent", () => {
    const cluster = behind();
    const old = snapshotFrom(cluster, "a");
    cluster.propose("a", "y", "z");
    cluster.runFor(HEARTBEAT_MS);
    cluster.step("a", ...cluster.node("a").compact(old.snapshot.last.index - 1));
    expect(cluster.status("a").peers["c"]?.state).toBe("snapshot");
    cluster.inject("a", "c", old);
    installSnapshot(cluster, "c", old);
    cluster.settle();
    expect(cluster.status("a").peers["c"]).toMatchObject({ state: "replicate" });
    cluster.runFor(HEARTBEAT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });

  it("if the entries after the old snapshot were compacted during its transfer, the leader sends the new snapshot next", () => {
    const cluster = behind();
    const old = snapshotFrom(cluster, "a");
    cluster.propose("a", "y", "z");
    cluster.runFor(HEARTBEAT_MS);
    cluster.step("a", ...cluster.node("a").compact(cluster.status("a").applied.index));
    cluster.inject("a", "c", old);
    installSnapshot(cluster, "c", old);
    cluster.settle();
    expect(cluster.node("a").snapshotSends).toEqual(["c"]);
    runWithSnapshots(cluster, 2 * HEARTBEAT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });

  it("an older snapshot that is saved late doesn't replace a newer snapshot", () => {
    const cluster = behind();
    const { snapshot } = cluster.status("a");
    const configuration = members("abc");
    cluster.step("a", {
      type: "snapshotSaved",
      snapshot: { last: { index: 5, term: 2 }, configuration, configurationIndex: 1, bytes: 1 },
      ms: 1,
    });
    expect(cluster.status("a").snapshot).toEqual(snapshot);
    expect(cluster.node("a").eventsOf("SnapshotSaved")).toHaveLength(1);
  });
});

describe("S49 sending a snapshot delays neither heartbeats nor new entries", () => {
  it("while the leader sends a snapshot to one follower, it still sends heartbeats to this follower, and entries commit", () => {
    const cluster = behind();
    const chunk = snapshotFrom(cluster, "a");
    for (let i = 0; i < 20; i += 1) {
      const index = cluster.propose("a", `y${i}`);
      cluster.settle();
      expect(cluster.status("b").committed.index).toBe(index);
      cluster.inject("a", "c", part(chunk, i, 1));
      cluster.runFor(HEARTBEAT_MS);
    }
    expect(cluster.leader).toBe("a");
    expect(cluster.status("c")).toMatchObject({ leaderId: "a", term: 2 });
    expect(cluster.status("a").peers["c"]).toMatchObject({ state: "snapshot", lastContactAt: cluster.now });
  });
});

describe("the installation of a snapshot", () => {
  it("keeps the follower's log if entries beyond the snapshot arrived before the snapshot was staged", () => {
    const cluster = behind();
    const chunk = snapshotFrom(cluster, "a");
    const { lastLog } = cluster.status("c");
    cluster.inject("a", "c", chunk);
    cluster.take();
    // An append with entries beyond the snapshot arrives before the snapshot is staged.
    const entries = defined(
      cluster.node("b").core.entries(lastLog.index + 1, cluster.status("b").lastLog.index, Infinity),
    );
    cluster.inject("a", "c", { type: "append", term: 2, round: 1, previous: lastLog, commit: 1, entries });
    cluster.persist("c");
    expect(cluster.sent("appendReply", { from: "c" }).at(-1)?.matched).toBe(cluster.status("b").lastLog.index);
    cluster.step("c", ...cluster.node("c").stage(chunk));
    expect(cluster.node("c").core.restoring).toBeNull();
    expect(cluster.status("c")).toMatchObject({ lastLog: cluster.status("b").lastLog, committed: chunk.snapshot.last });
  });

  it("replaces the follower's log if that log ends before the snapshot's last entry", () => {
    const cluster = behind();
    const chunk = snapshotFrom(cluster, "a");
    const { lastLog } = cluster.status("c");
    cluster.inject("a", "c", chunk);
    cluster.inject("a", "c", {
      type: "append",
      term: 2,
      round: 1,
      previous: lastLog,
      commit: 1,
      entries: defined(cluster.node("b").core.entries(lastLog.index + 1, lastLog.index + 2, Infinity)),
    });
    cluster.step("c", ...cluster.node("c").stage(chunk));
    for (let i = 0; i < 5; i += 1) cluster.timeout("c");
    expect(cluster.status("c").role).toBe("follower"); // a node that restores a snapshot doesn't campaign
    cluster.step("c", { type: "campaign" });
    expect(cluster.status("c").role).toBe("follower");
    cluster.step("c", ...cluster.node("c").persist(), ...cluster.node("c").install(chunk));
    expect(cluster.status("c")).toMatchObject({
      lastLog: chunk.snapshot.last,
      persisted: chunk.snapshot.last,
      applied: chunk.snapshot.last,
    });
  });

  it("doesn't count an older write that ends later as durable entries of the new log", () => {
    const cluster = behind();
    const chunk = snapshotFrom(cluster, "a");
    const { lastLog } = cluster.status("c");
    cluster.slowDisks.add("c");
    cluster.inject("a", "c", {
      type: "append",
      term: 2,
      round: 1,
      previous: lastLog,
      commit: 1,
      entries: [
        { index: lastLog.index + 1, term: 2, kind: "configuration", payload: encodeConfiguration(members("ab")) },
      ],
    });
    cluster.inject("a", "c", chunk);
    cluster.step("c", ...cluster.node("c").stage(chunk));
    const late = cluster.node("c").persist();
    cluster.step("c", ...cluster.node("c").install(chunk), ...late);
    expect(cluster.status("c")).toMatchObject({ persisted: chunk.snapshot.last, role: "follower" });
    expect(membership(cluster, "c")).toBe("abc");
    cluster.slowDisks.clear();
    cluster.runFor(2 * MAX_TIMEOUT_MS);
    expect(cluster.status("c").applied).toEqual(cluster.status("a").lastLog);
  });

  it("can fail; the node can then accept entries and campaign again", () => {
    const cluster = behind();
    const chunk = snapshotFrom(cluster, "a");
    cluster.inject("a", "c", chunk);
    cluster.step("c", ...cluster.node("c").stage(chunk));
    cluster.step("c", { type: "snapshotAbandoned" });
    expect(cluster.node("c").core.restoring).toBeNull();
    isolate(cluster, "c");
    cluster.timeout("c");
    expect(cluster.status("c").role).toBe("preCandidate");
  });
});
