import { isMember } from "../../core/configuration.js";
import { awaitedMembers } from "../../core/history-conflict.js";
import { describeHistoryConflict, describeUnfit } from "../text.js";
import { type Facts, type Rule, WEAKENED, whileUnfit } from "./rule.js";

const NO_LEADER = "no leader is known; an election needs a majority of the voters";
/** The reasons for unfitness that have a problem of their own. */
const EXPLAINED = ["outdated", "storageFull", "outvoted", "damaged", "storageStalled", "electionsPaused"];
/** How long `callsFailing` outlasts the last failure. */
export const CALLS_FAILING_MS = 45_000;

export const CLUSTER_PROBLEMS = {
  nodeFailed: {
    severity: "critical",
    subject: "node",
    causeRank: 0,
    title: "A member has failed",
    message: "<node> was stopped by an error.",
    nextStep:
      "Read the last error in its log, or `fatalError` in its metrics. Remove the cause, and restart it, unless the error says not to.",
    costsVote: true,
  },
  removed: {
    severity: "warning",
    subject: "node",
    causeRank: 1,
    title: "A removed node still runs",
    message: "The cluster has removed <node>.",
    nextStep: "Stop it, or add it as a member again.",
    find: (m) => m.isRemoved,
    unready: () => "the cluster has removed this node; stop it, or add it as a member again",
  },
  applyStalled: {
    severity: "warning",
    subject: "node",
    title: "A state machine hangs",
    message: "The state machine of <node> doesn't finish applying its entries.",
    nextStep: "Find what its `apply` or `snapshot` waits for, and restart <node>.",
    about:
      "For 45 seconds, `apply` has hung, has waited for a snapshot, or has been so slow that calls time out. The member is then unfit.",
    unready: whileUnfit,
    blocksCalls: true,
    stopsCalls: true,
  },
  unfit: {
    severity: "warning",
    subject: "node",
    causeRank: 2,
    title: WEAKENED,
    message: "<node> is <unfit>.",
    nextStep: "If that lasts, lower the load, and find what blocks the event loop or slows the state machine.",
    about: "The event `NodeUnfit` has [the reason](events.md#unfitreason). Restart a member whose application hangs.",
    find({ unfitReason: reason, problems }) {
      const isStalled = reason === "lagging" && problems.some(({ code }) => code === "applyStalled");
      return reason && !isStalled && !EXPLAINED.includes(reason) ? [{ unfit: describeUnfit(reason) }] : false;
    },
    unready: whileUnfit,
    blocksCalls: true,
  },
  callStalled: {
    severity: "warning",
    subject: "node",
    causeRank: 1,
    title: "A call doesn't finish",
    message: "<node> has waited ten minutes for `<method>`.",
    nextStep:
      "If the state is very large, let it finish. Otherwise find what that method waits for, and restart <node>.",
    about:
      "The method is one of the state machine, the storage or the transport. Until it finishes, the member can't start, catch up or compact its log.",
    warning: "RXRAFT_CALL_STALLED",
  },
  pausedLeader: {
    severity: "warning",
    subject: "node",
    title: WEAKENED,
    message: "<node> leads although its elections are paused, because no other voter could win.",
    nextStep: "Bring the other voters back, or run `rxraft resume <node>`.",
    find: (m) => m.unfitReason === "electionsPaused",
    unready: whileUnfit,
  },
  twoClusters: {
    severity: "critical",
    subject: "node",
    title: "There are two clusters",
    message: "<node> was restored or recovered, but the old cluster still runs on <peers>.",
    nextStep:
      "Back up both. To keep the old cluster, start <node> with an empty directory. To keep the new history, do that with the other nodes.",
    about: "See [There are two clusters](../operations/troubleshooting.md#there-are-two-clusters).",
    find: (m) => (m.foreignPeers ? [{ peers: m.foreignPeers.join(", ") }] : false),
    unready: (m) => `the node ${describeHistoryConflict(m.foreignPeers ?? [])}`,
  },
  awaitsMembers: {
    severity: "warning",
    subject: "cluster",
    title: "A restored cluster takes no writes yet",
    message: "The cluster was restored or recovered, and refuses writes while <members> could go on as the old one.",
    nextStep:
      "Stop all of them, and start them with empty directories. If one is gone for good, run `rxraft member remove`.",
    about: "See [After a recovery or a restore](../operations/backup-and-recovery.md#after-a-recovery-or-a-restore).",
    find: ({ membership, role, foreignPeers }) => {
      const members = awaitedMembers(membership.effective).join(", ");
      return role === "leader" && !foreignPeers && members !== "" && [{ members }];
    },
    blocksCalls: true,
  },
  memberHung: {
    severity: "warning",
    subject: "member",
    title: "A member hangs",
    message: "The application of <member> hangs, although its node still answers the leader <node>.",
    nextStep: "Restart <member>, and find what has blocked its event loop.",
    about:
      "The leader notices a hang within about a minute. If the state machine has no `comparable`, only [watchers from outside](../operations/monitoring.md#alert-on-problems) notice it.",
    stopsCalls: true,
  },
  memberBehind: {
    severity: "warning",
    subject: "member",
    causeRank: 3,
    title: "A member falls behind",
    message: "<member> <trouble> its leader <node>, so its state is old and its calls may fail.",
    nextStep: "Check that <member> runs and doesn't hang. Then check its disk, and the network between it and <node>.",
    about:
      "The leader lists a member that has been silent for 30 seconds, or over 5 seconds behind for that long. See [A member falls behind](../operations/troubleshooting.md#a-member-falls-behind).",
    stopsCalls: true,
    costsVote: true,
  },
  memberUnreachable: {
    severity: "warning",
    subject: "member",
    causeRank: 1,
    title: WEAKENED,
    message: "<node> can't reach <member>.",
    nextStep: "Start <member>, or check its address and the network.",
    about:
      "Alerts and the cluster's list add [the reason](../operations/troubleshooting.md#members-cant-connect) from `metrics.unreachable`.",
    find: (m) => {
      const members = Object.keys(m.unreachable).filter((id) => !m.foreignPeers?.includes(id));
      return members.length > 0 && !m.isRemoved && members.map((member) => ({ member }));
    },
  },
  noLeader: {
    severity: "critical",
    subject: "node",
    causeRank: 4,
    title: "A member can't reach the leader",
    message: "<node> has no leader, so its writes fail.",
    nextStep: "Start the voters that are down, with their data, and check the network between them and <node>.",
    about: "See [There is no leader](../operations/troubleshooting.md#there-is-no-leader).",
    afterMs: 10_000,
    find: (m) => (lacksLeader(m) && isInCluster(m) ? undefined : false),
    unready: () => NO_LEADER,
  },
  clusterUnavailable: {
    severity: "critical",
    subject: "cluster",
    causeRank: 8,
    title: "No member serves calls",
    message: "Every member is down, doesn't answer, or fails its calls.",
    nextStep:
      "Follow the steps of the other problems. If no member answers, check that they run and that you can reach them.",
    about: "Only `watchCluster`, `rxraft status` and the dashboard list it. No member does, so the gauge lacks it.",
    isJoined: true,
  },
  leaderUnknown: {
    severity: "warning",
    subject: "node",
    causeRank: 5,
    title: WEAKENED,
    message: "<node> has no leader yet, so its writes wait.",
    nextStep: "Wait for the election, which needs a majority of the voters.",
    about: "It is normal for a moment after a start, and during an election.",
    find: (m) => lacksLeader(m) && isInCluster(m) && !m.problems.some(({ code }) => code === "noLeader"),
    unready: () => NO_LEADER,
  },
  noCluster: {
    severity: "warning",
    subject: "node",
    title: "A node is in no cluster",
    message: "<node> is in no cluster yet.",
    nextStep:
      "If <node> had data, check that its directory is mounted. Otherwise start all peers of a new cluster and, with manual `founding` (the default beyond loopback), run `rxraft init` or call found() once; or add <node> to a running cluster with `rxraft member add`.",
    about:
      "It is normal for a moment at a first start. If it lasts, see [A new cluster doesn't start](../operations/troubleshooting.md#a-new-cluster-doesnt-start).",
    find: (m) => lacksLeader(m) && !isInCluster(m),
    unready: () =>
      "no leader is known, because this node is in no cluster; start all peers of a new cluster and, if `founding` is manual, run `rxraft init` or call found() once; or add this node as a member",
    costsVote: true,
  },
  awaitsVote: {
    severity: "warning",
    subject: "node",
    title: WEAKENED,
    message: "<node> started without data, and can't vote yet.",
    nextStep: "Keep the other voters running until the leader has promoted it.",
    about:
      "It is normal while a new member, or one with a new disk, catches up. If it lasts, the leader's event `LearnerHeldBack` says why.",
    // A voter that has lost its data is still listed, but has the role of a learner.
    find: ({ role, nodeId, isRemoved, membership: { effective } }) =>
      role === "learner" &&
      !isRemoved &&
      (effective.voters.includes(nodeId) || effective.nodes[nodeId]?.autoPromote === true),
    costsVote: true,
  },
  callsFailing: {
    severity: "warning",
    subject: "node",
    causeRank: 7,
    title: "Calls keep failing",
    message: "The <calls> of <node> keep failing<exception>: <cause>.",
    nextStep: "Follow the steps of the other problems first. If there are none, remove the cause that this one names.",
    about:
      "For a minute, most of the member's writes or linearizable reads have timed out, or were refused by rxraft. `<cause>` is the diagnosis of the last one, and `<exception>` says which calls still succeed. Aborts, refusals by your application, and waits for locks don't count. The problem doesn't make the member unready. See [Calls time out](../operations/troubleshooting.md#calls-time-out-or-are-refused).",
    lastsMs: CALLS_FAILING_MS,
    stopsCalls: true,
  },
  peersDiffer: {
    severity: "warning",
    subject: "member",
    title: "An edit of peers has no effect",
    message: "The option `peers` of <node> <difference>. Editing `peers` doesn't change the members.",
    nextStep: "Run `<command>`, or do the same with changeMembership(). Otherwise undo the edit, and restart <node>.",
    about: "A list that is merely out of date is no problem. See [Membership](../operations/membership.md).",
    afterMs: 5_000,
    warning: "RXRAFT_PEERS_DIFFER",
  },
  clockWrong: {
    severity: "warning",
    subject: "node",
    title: "A clock is wrong",
    message: "The clock of <node> differs from the majority's by a second or more.",
    nextStep: "Correct the clock, and make sure that the machine uses NTP.",
    about:
      "Only a cluster that uses the time compares its clocks. See [A clock is wrong](../operations/troubleshooting.md#a-clock-is-wrong).",
    on: { ClockDiffers: ({ aheadMs }) => aheadMs !== 0 },
  },
  portExposed: {
    severity: "warning",
    subject: "node",
    title: "A Raft port is open",
    message: "The Raft port is open on <node>: anybody who reaches it can read and change all data.",
    nextStep:
      "Give all nodes a secret (the option secret, or --secret-file). In a running cluster, first give each `<secret>,none`. Once all have that, remove `none`.",
    about:
      "See [Turn the secret on](../operations/security.md#turn-the-secret-on-or-change-it). Certificates also protect the port.",
    find: (m) => typeof m.exposedAddress === "string",
  },
  certificateExpiring: {
    severity: "warning",
    subject: "node",
    title: "A certificate expires",
    message: "A certificate of the Raft port of <node> expires soon, or has expired.",
    nextStep: "Renew the certificate of the node, or that of its authority.",
    about:
      "It begins when less than 30 days and less than a quarter of the lifetime are left, and ends with [the renewal](../operations/security.md#renew-a-certificate).",
    on: { CertificateExpiryChanged: ({ warning }) => warning !== null },
  },
  certificateRefused: {
    severity: "warning",
    subject: "node",
    title: "A new certificate is refused",
    message: "The Raft port of <node> keeps its old certificates, because the new ones can't work: <reason>.",
    nextStep:
      "Correct ca, cert or key before the node restarts. A new authority must be in ca before its certificates are used.",
    about: "See [Renew a certificate](../operations/security.md#renew-a-certificate).",
  },
} satisfies Record<string, Rule>;

/** A node that is removed, or has lost its files, seeks no leader. */
function lacksLeader({ runningState, leaderId, isRemoved, hasLostFiles }: Facts): boolean {
  return runningState === "running" && leaderId === null && !isRemoved && !hasLostFiles;
}

function isInCluster({ membership, nodeId }: Facts): boolean {
  return isMember(membership.effective, nodeId);
}
