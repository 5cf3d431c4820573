import type { Configuration } from "../../core/configuration.js";
import { type LogId, type LogIndex, type NodeId, ofNode, ORIGIN, type Term } from "../../core/entry.js";
import type { RaftEventBody } from "../../core/events.js";
import type { RaftMessage } from "../../core/messages.js";
import type { CoreStatus } from "../../core/state.js";
import type { TurnOutput } from "../../core/turn.js";
import type { BodyOf } from "../../events/metrics-rules.js";
import type { ObservedTurn } from "../../node/engine/turn-loop.js";
import { must, type RunRecord, type ServerRecord, type ShadowLog } from "../invariants.js";
import {
  type AgreedLog,
  decisionsOverlap,
  describeConfiguration,
  isQuorum,
  isSame,
  nameOf,
  votersKeepTheirIncarnations,
} from "./agreed-log.js";

/** Election Safety (§5.2): "at most one leader can be elected in a given term". Adds new leaders to `leaders`. */
export function electionSafety(leaders: Map<Term, NodeId>, id: NodeId, { output, now }: ObservedTurn): void {
  for (const event of output.events) {
    if (event.type !== "LeadershipAcquired") continue;
    const other = leaders.get(event.term);
    must(
      other === undefined,
      "Election Safety (§5.2)",
      () => `${id} becomes leader of term ${event.term} at ${now}, but ${String(other)} has already led this term`,
    );
    leaders.set(event.term, id);
  }
}

/**
 * Leader Append-Only (§5.3): "a leader never overwrites or deletes entries in its log; it only appends new entries".
 */
export function leaderAppendOnly(id: NodeId, before: CoreStatus | null, { output }: ObservedTurn): void {
  let isLeader = before?.role === "leader";
  let wasDeposed = !isLeader;
  for (const event of output.events) {
    if (event.type === "LeadershipAcquired") isLeader = true;
    else if (event.type === "LogTruncated")
      must(
        !isLeader,
        "Leader Append-Only (§5.3)",
        () => `${id} leads and truncates its log after ${event.after.index}`,
      );
    else if (event.type === "LeadershipLost") {
      isLeader = false;
      wasDeposed = true;
    }
  }
  const cut = output.write?.truncateAfter ?? null;
  must(
    wasDeposed || cut === null,
    "Leader Append-Only (§5.3)",
    () => `${id} leads and truncates the log on its disk after ${String(cut)}`,
  );
}

/** Thesis §6.4.1: at most one server holds a valid lease at a time, even if servers have different configurations. */
export function leaseExclusivity(servers: ReadonlyMap<NodeId, ServerRecord>, id: NodeId, status: CoreStatus): void {
  if (!holdsLease(status)) return;
  for (const { id: other, run } of servers.values()) {
    const isHeld =
      other !== id && run?.isSuspended === false && !run.hasEnded && run.status !== null && holdsLease(run.status);
    must(
      !isHeld,
      "leases exclude each other (thesis §6.4.1)",
      () => `${id} holds a lease in term ${status.term} while ${other} holds one in term ${String(run?.status?.term)}`,
    );
  }
}

function holdsLease({ leadership }: CoreStatus): boolean {
  return leadership !== null && leadership.established && leadership.leaseValid;
}

/**
 * Figure 2, "updated on stable storage before responding to RPCs": before a server sends a message, any term, vote or
 * acknowledged entry in the message must be on the server's disk.
 */
export function durableBeforeSent(server: ServerRecord, run: RunRecord, to: NodeId, message: RaftMessage): void {
  const property = "durable before it is acknowledged (figure 2)";
  const { image, id } = server;
  // A pre-vote carries a future term that the sender has not entered, so that term need not be on disk.
  if (message.type === "preVoteRequest" || (message.type === "preVoteReply" && message.granted)) return;
  must(
    image.hardState.term >= message.term,
    property,
    () =>
      `${id} sends ${to} a ${message.type} of term ${message.term}; the term on its disk is ${image.hardState.term}`,
  );
  server.sentTerm = Math.max(server.sentTerm, message.term);
  const vote = voteIn(message, id, to);
  if (vote !== null) {
    const { term, votedFor } = image.hardState;
    must(
      term === message.term && votedFor === vote,
      property,
      () =>
        `${id} gives its vote of term ${message.term} to ${vote}; on its disk is ${String(votedFor)} in term ${term}`,
    );
  }
  if (message.type === "appendReply" || message.type === "heartbeatReply") {
    const { promiseMs = 0 } = image.hardState;
    must(
      promiseMs >= (message.promiseMs ?? Infinity),
      property,
      () => `${id} promises ${to} to give no vote for ${message.promiseMs} ms; its disk records ${promiseMs} ms`,
    );
  }
  const isReply = message.type === "appendReply" || (message.type === "installSnapshotReply" && message.installed);
  if (isReply && message.matched > 0) durableThrough(server, run, to, message.matched);
}

/** The candidate for which the sender votes with this message; null if the message is no vote. */
function voteIn(message: RaftMessage, from: NodeId, to: NodeId): NodeId | null {
  if (message.type === "voteRequest") return from;
  return message.type === "voteReply" && message.granted ? to : null;
}

function durableThrough(server: ServerRecord, run: RunRecord, to: NodeId, matched: LogIndex): void {
  const property = "durable before it is acknowledged (figure 2)";
  const { image, id } = server;
  if (matched <= image.compacted.index) {
    const covered = image.snapshot?.meta.last.index ?? 0;
    must(
      covered >= image.compacted.index,
      property,
      () =>
        `${id} acknowledges ${matched} to ${to}; its log on disk begins after ${image.compacted.index}, its snapshot ends at ${covered}`,
    );
    return;
  }
  const [durable, held] = [server.durable(matched), run.log.at(matched)];
  must(
    durable !== undefined && held !== undefined && isSame(durable, held),
    property,
    () => `${id} acknowledges ${matched} to ${to}; on its disk is ${nameOf(durable)}, in its log ${nameOf(held)}`,
  );
}

/** §5.2: "each server will vote for at most one candidate in a given term", also after a crash. */
export function oneVotePerTerm(server: ServerRecord, output: TurnOutput): void {
  for (const { to, message } of output.messages) {
    const vote = voteIn(message, server.id, to);
    if (vote === null) continue;
    const other = server.votes.get(message.term) ?? vote;
    must(
      other === vote,
      "one vote per term (§5.2)",
      () => `${server.id} votes for ${vote} in term ${message.term}, after it voted for ${other}`,
    );
    server.votes.set(message.term, vote);
  }
}

/** The term on disk never goes back, and a vote on disk is never changed within its term (§5.1, §5.2). */
export function persistedStateNeverGoesBack(server: ServerRecord): void {
  const { hardState: before } = server;
  const { hardState: after } = server.image;
  if (before === after) return;
  const isLawful =
    after.term > before.term ||
    (after.term === before.term && (before.votedFor === null || before.votedFor === after.votedFor));
  must(
    isLawful,
    "term and vote on disk are never taken back (§5.2)",
    () =>
      `${server.id}: term ${before.term}, vote ${String(before.votedFor)} became term ${after.term}, vote ${String(after.votedFor)}`,
  );
  server.hardState = after;
}

/**
 * While a server is up, its term (§5.1) and its commit index (§5.3) never decrease. After a restart, the term is at
 * least as high as the term of every message that the server has sent.
 */
export function termAndCommitAreMonotonic(server: ServerRecord, before: CoreStatus | null, status: CoreStatus): void {
  const property = "terms and commit indexes only grow (§5.1, §5.3)";
  must(
    status.term >= (before?.term ?? server.sentTerm),
    property,
    () => `${server.id} goes from term ${before?.term ?? server.sentTerm} to ${status.term}`,
  );
  const keeps = (name: string, from: LogIndex, to: LogIndex): void =>
    must(to >= from, property, () => `${server.id} takes its ${name} index back from ${from} to ${to}`);
  if (before !== null) {
    keeps("commit", before.committed.index, status.committed.index);
    keeps("applied", before.applied.index, status.applied.index);
  }
  must(
    status.applied.index <= status.committed.index && status.committed.index <= status.lastLog.index,
    property,
    () =>
      `${server.id}: applied ${status.applied.index}, committed ${status.committed.index}, last ${status.lastLog.index}`,
  );
}

/**
 * A turn (one step of the core) must handle every timer that is due. If a due timer were left, the node would take the
 * next turn at once, and could spin in a busy loop.
 */
export function turnsLeaveNothingDue(id: NodeId, { now, wakeAt }: ObservedTurn): void {
  must(
    wakeAt > now,
    "the next deadline after a turn is in the future",
    () => `${id} takes a turn at ${now} and wants another at ${wakeAt}`,
  );
}

/**
 * Log Matching (§5.3): logs that share an entry of the same index and term are identical up to this entry. This
 * function also applies the turn's write to `RunRecord.log`, the checks' copy of this server's log.
 */
export function logMatching(agreed: AgreedLog, id: string, { log }: RunRecord, { write, events }: TurnOutput): void {
  const property = "Log Matching (§5.3)";
  for (const event of events) if (event.type === "SnapshotInstalled") log.restart(event.last);
  if (write === null) return;
  const { truncateAfter } = write;
  if (truncateAfter !== null)
    must(
      log.truncateAfter(truncateAfter),
      property,
      () => `${id} cuts its log after ${truncateAfter}, but a snapshot covers the entries through ${log.base.index}`,
    );
  for (const entry of write.entries) {
    const { index, term } = log.last;
    must(entry.index === index + 1, property, () => `${id} appends ${nameOf(entry)} to a log that ends at ${index}`);
    agreed.noteAppended(property, id, entry, term);
    log.append(entry);
  }
}

/**
 * Checks that the core has written every entry that it appended. `logMatching` builds a copy of the log from the core's
 * writes. This copy must end where the core's log ends.
 */
export function shadowEqualsLog(id: string, { log: { last } }: RunRecord, { lastLog }: CoreStatus): void {
  must(
    last.index === lastLog.index && last.term === lastLog.term,
    "every append is written",
    () =>
      `${id} believes its log to end at ${lastLog.index} of term ${lastLog.term}; its writes end at ${nameOf(last)}`,
  );
}

/**
 * Leader Completeness (§5.4): a committed entry "will be present in the logs of the leaders for all higher-numbered
 * terms". It is enough if a snapshot covers the entry.
 */
export function leaderCompleteness(
  agreed: AgreedLog,
  id: string,
  log: ShadowLog,
  events: readonly RaftEventBody[],
): void {
  const property = "Leader Completeness (§5.4)";
  for (const event of events) {
    if (event.type !== "LeadershipAcquired") continue;
    snapshotsAreOfWhatIsCommitted(agreed, id, log.base);
    for (let index = log.base.index + 1; index <= agreed.commitIndex; index += 1) {
      const committed = agreed.committed[index - 1];
      if (committed === undefined || (agreed.committedIn[index - 1] ?? 0) >= event.term) continue;
      const own = log.at(index);
      must(
        own !== undefined && isSame(own, committed),
        property,
        () =>
          `${id} becomes leader of term ${event.term} and holds ${nameOf(own)} where ${nameOf(committed)} is committed`,
      );
    }
  }
}

/** §7: "servers compact only committed entries", so a snapshot ends at a committed entry. */
export function snapshotsAreOfWhatIsCommitted(agreed: AgreedLog, id: string, { index, term }: LogId): void {
  const committed = agreed.committed[index - 1];
  must(
    index === 0 || committed?.term === term,
    "snapshots hold what is committed (§7)",
    () => `${id} has a snapshot through ${index} of term ${term}; ${nameOf(committed)} is committed there`,
  );
}

/**
 * One change at a time (thesis §4.1). Checks that a leader appends a configuration only if:
 * - the previous configuration is committed, and
 * - the leader has committed an entry of its own term. Before that commit, another server may hold an uncommitted
 *   configuration from an earlier leader. That configuration could still be committed, and would conflict with the new
 *   one.
 *
 * Also checks that every configuration has voters.
 */
export function configurationsFollowOneAnother(
  id: string,
  before: CoreStatus | null,
  events: readonly RaftEventBody[],
): void {
  const property = "one change of the configuration at a time (thesis §4.1)";
  let isLeader = before?.role === "leader";
  let committed = before?.committed ?? ORIGIN;
  let effective = before?.effective.index ?? 0;
  for (const event of events) {
    if (event.type === "LeadershipAcquired") isLeader = true;
    else if (event.type === "LeadershipLost") isLeader = false;
    else if (event.type === "CommitAdvanced") committed = event.to;
    else if (event.type === "NodeStarted") [committed, effective] = [event.committed, event.configurationIndex];
    else if (event.type === "SnapshotInstalled") [committed, effective] = [event.last, event.configurationIndex];
    else if (event.type === "MembershipReverted") effective = event.index;
    else if (event.type === "MembershipAppended") {
      const [earlier, known] = [effective, committed];
      must(
        !isLeader || earlier <= known.index,
        property,
        () =>
          `${id} leads and appends a configuration at ${event.index}; the one at ${earlier} is not committed (the commit index is ${known.index})`,
      );
      must(
        !isLeader || known.term === event.term,
        property,
        () =>
          `${id} leads term ${event.term} and appends a configuration at ${event.index}; it has committed no entry of its term; its last committed entry is ${nameOf(known)}`,
      );
      must(
        event.configuration.voters.length > 0,
        property,
        () => `${id} appends a configuration without voters at ${event.index}`,
      );
      effective = event.index;
    }
  }
}

type Deciding = Pick<RunRecord, "inForce" | "log">;

/**
 * Checks that every election and commit has a quorum. The quorum is defined by the newest configuration in the leader's
 * log at that moment (thesis §4.1).
 */
export class Quorums {
  /** The configuration that the leader used when it committed the last committed entry. */
  #decidedIn: Configuration | null = null;

  constructor(
    private readonly log: AgreedLog,
    private readonly servers: ReadonlyMap<NodeId, ServerRecord>,
  ) {}

  /**
   * Checks the elections and commits of a turn. The server's configuration may change within the turn, so each event is
   * checked against the configuration at that point.
   */
  observeTurn(
    server: ServerRecord,
    run: Deciding,
    before: Pick<CoreStatus, "role"> | null,
    { output }: { readonly output: Pick<TurnOutput, "events"> },
  ): void {
    let isLeader = before?.role === "leader";
    for (const event of output.events) {
      if (event.type === "MembershipAppended") {
        decisionsOverlap(server.id, run.inForce, event);
        votersKeepTheirIncarnations(server.id, run.inForce, event);
      }
      run.inForce = configurationAfter(run.inForce, event);
      if (event.type === "LeadershipAcquired") {
        isLeader = true;
        this.#isElectedByAQuorum(server, run.inForce, event.term);
      } else if (event.type === "LeadershipLost") {
        isLeader = false;
      } else if (event.type === "CommitAdvanced") {
        this.#commitsAgree(server.id, run, event);
        if (isLeader) this.#commitsAreDurable(server.id, run.inForce, event);
      }
    }
  }

  /**
   * Checks that both of the following quorums have the last committed entry on disk. This must hold at all times, even
   * after a crash.
   *
   * 1. A quorum of the configuration that committed the entry. This quorum still has the entry, because a crash loses
   *    nothing that is durable, and because a server's disk is wiped only after a later configuration without the
   *    server is committed.
   * 2. A majority of the `voters` in the newest committed configuration. No candidate can win without the votes of a
   *    majority of these voters. A candidate may already use a newer, uncommitted configuration, but that
   *    configuration keeps these voters, either as its voters or as its outgoing voters (see `decisionsOverlap`).
   *
   * The second check ignores the outgoing voters of a joint configuration, because they may lack the entry. For
   * example, suppose that the voters change from {x y z} to {a b c}. The leader commits the joint configuration, then
   * appends the final configuration {a b c}. From then on, two of a, b and c are enough to commit an entry, although
   * the joint configuration is still the newest committed one.
   */
  committedEntriesSurvive(): void {
    const property = "committed entries survive (§5.4)";
    const last = this.log.committed[this.log.commitIndex - 1];
    if (last === undefined) return;
    const { configuration } = this.log.configurations.newest;
    if (this.#decidedIn !== null) this.#isOnAQuorum(property, this.#decidedIn, last);
    if (configuration.voters.length > 0) this.#isOnAQuorum(property, { ...configuration, votersOutgoing: [] }, last);
  }

  /** State Machine Safety (§5.4.3), checked at commit time: all servers commit the same entry at an index. */
  #commitsAgree(id: NodeId, run: Deciding, event: BodyOf<"CommitAdvanced">): void {
    for (let index = event.from + 1; index <= event.to.index; index += 1) {
      this.log.noteCommitted("State Machine Safety (§5.4.3)", id, index, run.log.at(index), event.term);
    }
  }

  /**
   * §5.3, §5.4.2, §6: a leader commits only an entry of its own term, and only once the entry is on the disks of a
   * quorum.
   */
  #commitsAreDurable(id: NodeId, inForce: Configuration, { to, term }: BodyOf<"CommitAdvanced">): void {
    const property = "commits are of the own term and durable on a majority (§5.3, §5.4.2)";
    must(
      to.term === term,
      property,
      () => `${id}, leader of term ${term}, commits ${to.index} of term ${to.term} by counting replicas`,
    );
    this.#isOnAQuorum(property, inForce, to);
    if (to.index >= this.log.commitIndex) this.#decidedIn = inForce;
  }

  /**
   * §5.2, §6: a new leader must have the votes of a majority. If its configuration is joint, it needs a majority of the
   * old voters and a majority of the new voters. The check reads the leader's own vote from its disk, and the other
   * votes from each voter's `ServerRecord.votes`.
   */
  #isElectedByAQuorum({ id, image }: ServerRecord, inForce: Configuration, term: Term): void {
    const { hardState } = image;
    const hasVoteOf = (voter: NodeId): boolean =>
      voter === id
        ? hardState.term === term && hardState.votedFor === id
        : this.servers.get(voter)?.votes.get(term) === id;
    must(
      isQuorum(inForce, hasVoteOf),
      "leaders are elected by a majority (§5.2, §6)",
      () => `${id} becomes leader of term ${term} in ${describeConfiguration(inForce)} without the votes of a majority`,
    );
  }

  #isOnAQuorum(property: string, configuration: Configuration, { index, term }: LogId): void {
    // A voter has lost its data if its disk's id (`incarnation`) differs from the id in the configuration. Candidates
    // ignore the votes of such a voter, so it can't help to elect a leader that lacks the entry. The check can
    // therefore treat this voter as if it still had the entry.
    const hasLostData = (id: NodeId): boolean => {
      const expected = ofNode(configuration.identity?.incarnations, id);
      return expected !== undefined && this.servers.get(id)?.image.incarnation !== expected;
    };
    const isHolder = (id: NodeId): boolean =>
      hasLostData(id) || this.#isDurableOn(this.servers.get(id), { index, term });
    must(isQuorum(configuration, isHolder), property, () => {
      const holders = [...this.servers.keys()].filter(isHolder);
      return `entry ${index} of term ${term} is on the disks of ${holders.join(", ") || "nobody"} alone, in ${describeConfiguration(configuration)}`;
    });
  }

  /** True if the disk holds the entry, or a snapshot that covers it. */
  #isDurableOn(server: ServerRecord | undefined, { index, term }: LogId): boolean {
    if (server === undefined) return false;
    if (index <= server.image.compacted.index) return this.log.committed[index - 1]?.term === term;
    return server.durable(index)?.term === term;
  }
}

/** Thesis §4.1: "the new configuration takes effect on each server as soon as it is added to that server's log". */
function configurationAfter(inForce: Configuration, event: RaftEventBody): Configuration {
  switch (event.type) {
    case "NodeStarted":
    case "MembershipAppended":
    case "MembershipReverted":
    case "SnapshotInstalled":
      return event.configuration;
    default:
      return inForce;
  }
}

/**
 * Checks that the core answers each request for a membership change or a leadership transfer at most once. Missing
 * answers are found elsewhere, by `ServerRun.everyCallIsAnswered` when the node stops.
 */
export function operatorsAreAnsweredOnce(
  id: NodeId,
  { unanswered }: RunRecord,
  { inputs, output }: ObservedTurn,
): void {
  const property = "every change and every transfer is answered once";
  for (const input of inputs) {
    if (input.type === "changeMembership") unanswered.add(`change ${input.id}`);
    else if (input.type === "transfer") unanswered.add(`transfer ${input.id}`);
  }
  const answer = (request: string, outcome: object): void =>
    must(
      unanswered.delete(request),
      property,
      () =>
        `${id} reports an outcome for ${request}, but that request was never made ` +
        `or was already answered: ${JSON.stringify(outcome)}`,
    );
  for (const outcome of output.membershipOutcomes) answer(`change ${outcome.id}`, outcome);
  for (const outcome of output.transferOutcomes) answer(`transfer ${outcome.id}`, outcome);
}

/** Checks the first turn of a run: after a clean stop, the state machine has all that it had before. */
export function cleanRestartKeepsTheState({ id, shownIndex }: ServerRecord, run: RunRecord, turn: ObservedTurn): void {
  // An outdated state machine can't apply what a newer one has applied.
  if (turn.events.some(({ type }) => type === "ApplyingStopped")) return;
  must(
    run.appliedIndex >= shownIndex,
    "a clean restart never shows an older state",
    () => `${id} had applied ${shownIndex} when it stopped, but starts with ${run.appliedIndex}`,
  );
}
