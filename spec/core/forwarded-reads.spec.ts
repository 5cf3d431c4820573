import { isJoint } from "../../lib/core/configuration.js";
import type { NodeId } from "../../lib/core/entry.js";
import type { MembershipChange } from "../../lib/core/membership.js";
import type { ReadOrigin } from "../../lib/core/turn.js";
import { CoreCluster, HEARTBEAT_MS, MIN_TIMEOUT_MS } from "../support/core-cluster.js";
import { ledByA, members } from "../support/core-membership.js";

/** Gives the leader `a` a read of `from`. Returns the read index, or null if the read has to wait. */
function forward(cluster: CoreCluster, from: NodeId, differences: Partial<ReadOrigin> = {}): number | null {
  const { term, incarnation } = cluster.node(from).core;
  const { reads } = cluster.node("a");
  const answered = reads.length;
  cluster.step("a", { type: "read", id: 1, lease: false, origin: { id: from, term, incarnation, ...differences } });
  expect(cluster.node("a").core.isLeader).toBe(true);
  return reads[answered]?.index ?? null;
}

/** The servers whose reads the leader answers without a round. */
function answeredAtOnce(cluster: CoreCluster): string {
  return [...cluster.nodes.keys()].filter((id) => id !== "a" && forward(cluster, id) !== null).join("");
}

function enterJoint(cluster: CoreCluster, change: MembershipChange): void {
  cluster.step("a", { type: "changeMembership", id: 1, change, expected: null, force: true });
  expect(isJoint(cluster.node("a").core.configuration)).toBe(true);
}

/** Commits the joint configuration, but not the final one. */
function leaveJoint(cluster: CoreCluster): void {
  cluster.deliver({ from: "a" });
  for (const id of cluster.nodes.keys()) cluster.persist(id);
  cluster.deliver({ to: "a" });
  const { configuration, committedMembership } = cluster.node("a").core;
  expect([isJoint(committedMembership.configuration), isJoint(configuration)]).toEqual([true, false]);
}

describe("a forwarded read", () => {
  it.each(["ab", "abc"])("gets the commit index without a round among the voters %s", (voters) => {
    const cluster = ledByA(voters);
    const uncommitted = cluster.propose("a", "x");
    cluster.take();
    expect(forward(cluster, "b")).toBe(uncommitted - 1);
    expect(cluster.wire).toEqual([]);
  });

  it.each(["abcd", "abcde"])("waits for a round among the voters %s, even if all followers ask", (voters) => {
    const cluster = ledByA(voters);
    expect(answeredAtOnce(cluster)).toBe("");
    cluster.settle();
    expect(cluster.node("a").reads).toHaveLength(voters.length - 1);
  });

  it("waits for a round if it comes from a learner", () => {
    expect(answeredAtOnce(ledByA("abc", "", { configuration: members("abc", "d") }))).toBe("bc");
  });

  it("waits for a round if it comes from a wiped voter, which has forgotten its votes", () => {
    const identity = { history: 1, incarnations: { c: 5 } };
    const cluster = ledByA("abc", "", { configuration: { ...members("abc"), identity } });
    const { term, commitIndex } = cluster.node("a").core;
    expect(forward(cluster, "c", { term, incarnation: 7 })).toBeNull();
    expect(forward(cluster, "c", { term, incarnation: 5 })).toBe(commitIndex);
  });

  it.each([-1, 1])("waits for a round if it comes from another term (%i)", (difference) => {
    const cluster = ledByA();
    expect(forward(cluster, "b", { term: cluster.status("a").term + difference })).toBeNull();
  });

  it("needs both majorities during joint consensus, and only the new one once the final configuration is appended", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    enterJoint(cluster, { promote: ["d"], demote: ["c"] });
    expect(answeredAtOnce(cluster)).toBe("b");
    leaveJoint(cluster);
    expect(answeredAtOnce(cluster)).toBe("bd");
  });

  it("waits for a round if the leader is removing itself, and so has no vote", () => {
    const cluster = ledByA();
    enterJoint(cluster, { remove: ["a"] });
    expect(answeredAtOnce(cluster)).toBe("");
    leaveJoint(cluster);
    expect(answeredAtOnce(cluster)).toBe("");
  });

  it("waits until an entry of the leader's term is committed", () => {
    const cluster = new CoreCluster();
    cluster.isCut = (_from, _to, type) => type === "append";
    cluster.elect("a");
    expect(forward(cluster, "b")).toBeNull();
    cluster.isCut = () => false;
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(cluster.node("a").reads).toEqual([{ id: 1, index: 2, refusal: null }]);
  });

  it("gets no index from a leader that has missed the election of its successor", () => {
    const cluster = ledByA();
    cluster.isCut = (from, to) => to === "a" && cluster.status(from).term > cluster.status("a").term;
    cluster.step("a", { type: "transfer", id: 1, to: "b", timeoutMs: MIN_TIMEOUT_MS });
    cluster.settle();
    expect(cluster.leader).toBe("b");
    expect(answeredAtOnce(cluster)).toBe("");
  });

  it("confirms no other read and renews no lease, because its request may be old", () => {
    const cluster = ledByA();
    const { core, reads } = cluster.node("a");
    const { leaseDeadline } = core;
    cluster.now += MIN_TIMEOUT_MS / 2;
    cluster.step("a", { type: "read", id: 2, lease: false });
    forward(cluster, "b");
    expect(reads.map(({ id }) => id)).toEqual([1]);
    expect(core.leaseDeadline).toBe(leaseDeadline);
  });
});
