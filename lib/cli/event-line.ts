import { type Configuration, isJoint } from "../core/configuration.js";
import type { LogId } from "../core/entry.js";
import type { EventOf, EventType, RaftEvent } from "../core/events.js";
import type { EventsMissed } from "../node/event-buffers.js";
import type { SseMessage } from "./events-command.js";
import type { Style, Terminal, Tone } from "./terminal.js";

/**
 * Prints the events of several nodes as they arrive. After `hold()`, the printer keeps the events back, until
 * `release()` prints them in the order of their time. This is useful at the start, when each node sends all its past
 * events at once.
 */
export class EventPrinter {
  #held: { readonly wallTime: number; readonly text: string }[] | null = null;

  /** @param nodeIds the nodes in the order of their colours. The printer appends new nodes. */
  constructor(
    private readonly terminal: Pick<Terminal, "line" | "style">,
    private readonly nodeIds: string[] = [],
    private readonly wallTime: () => number = () => Date.now(),
  ) {}

  hold(): void {
    this.#held ??= [];
  }

  release(): void {
    const lines = this.#held ?? [];
    this.#held = null;
    lines.sort((a, b) => a.wallTime - b.wallTime);
    for (const { text } of lines) this.terminal.line(text);
  }

  /** Prints a message from the event stream of a node. */
  message(nodeId: string, { data }: SseMessage): void {
    if (!this.nodeIds.includes(nodeId)) this.nodeIds.push(nodeId);
    const event = JSON.parse(data) as RaftEvent | EventsMissed;
    if (event.type === "EventsMissed")
      this.notice(nodeId, "notice", `events ${event.from}–${event.to} are missing, because the node has dropped them`);
    else this.#print(event.wallTime, eventLine(event, this.nodeIds, this.terminal.style));
  }

  /** Prints a remark about a node. */
  notice(nodeId: string, tone: Tone, text: string): void {
    const { style } = this.terminal;
    const wallTime = this.wallTime();
    this.#print(wallTime, `${lineStart(wallTime, nodeId, this.nodeIds, style)}  ${style(tone, text)}`);
  }

  #print(wallTime: number, text: string): void {
    if (this.#held === null) this.terminal.line(text);
    else this.#held.push({ wallTime, text });
  }
}

/** The width of the column with the kind of the event. Every name in `ESSENTIAL_EVENTS` fits. */
const KIND_WIDTH = 25;
const NODE_TONES: readonly Tone[] = ["cyan", "magenta", "blue"];

/**
 * Formats an event as a line: `12:00:01.234  a  NewLeader  term 3  b leads (was a)`.
 * @param nodeIds the nodes in the order of their colours.
 */
export function eventLine(event: RaftEvent, nodeIds: readonly string[], style: Style): string {
  const { text, tone } = describe(event);
  const kind = style(tone, event.type.padEnd(KIND_WIDTH));
  const start = lineStart(event.wallTime, event.nodeId, nodeIds, style);
  return `${start}  ${kind}  ${style("dim", `term ${event.term}`)}  ${text}`.trimEnd();
}

function lineStart(wallTime: number, nodeId: string, nodeIds: readonly string[], style: Style): string {
  const tone = NODE_TONES[Math.max(0, nodeIds.indexOf(nodeId)) % NODE_TONES.length] ?? "plain";
  const width = Math.max(...nodeIds.map((id) => id.length), 1);
  return `${style("dim", clockTime(wallTime))}  ${style(tone, nodeId.padEnd(width))}`;
}

/** Local time as `12:00:01.234`. */
export function clockTime(wallTime: number): string {
  const date = new Date(wallTime);
  return `${date.toTimeString().slice(0, 8)}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}

interface Description {
  readonly text: string;
  readonly tone: Tone;
}

/** The text and colour for each essential kind of event. Events of other kinds are shown with their fields. */
const DESCRIPTIONS: { readonly [K in EventType]?: (event: EventOf<K>) => Description } = {
  NodeStarted: ({ role, lastLog, applied, configuration }) =>
    good(`runs as ${role}; log through ${at(lastLog)}, applied through ${applied.index}, ${members(configuration)}`),
  FoundingDelayed: ({ message }) => notice(message),
  PeersIgnored: ({ message }) => notice(message),
  ClusterBootstrapped: ({ configuration }) => good(`new cluster: ${members(configuration)}`),
  RoleChanged: ({ from, to, reason }) => plain(`${from} → ${to} (${words(reason)})`),
  NodeStopped: ({ reason }) => (reason === "requested" ? plain("stopped") : bad("stopped by a fatal error")),
  FatalErrorRaised: ({ operation, error }) => bad(`${operation}: ${error}`),
  EventLoopStalled: ({ stalledMs }) => notice(`was blocked or paused for ${ms(stalledMs)}`),
  ElectionTimeoutExtended: ({ lateMs }) =>
    notice(`a timer was ${ms(lateMs)} late, so this process may have been paused; waits longer for the leader`),
  QuorumCheckExtended: ({ sleptMs }) =>
    notice(`was paused or busy for ${ms(sleptMs)}; the followers get more time to answer`),
  ElectionsPaused: () => notice("starts no elections until `rxraft resume`"),
  ElectionsResumed: () => plain("may start elections again"),
  ElectionStarted: ({ trigger }) => notice(`campaigns (${trigger})`),
  ElectionWon: ({ durationMs }) => good(`won after ${ms(durationMs)}`),
  ElectionLost: ({ reason }) => notice(`lost (${words(reason)})`),
  NewLeader: ({ leaderId, previousLeaderId }) =>
    good(`${leaderId} leads${previousLeaderId === null ? "" : ` (was ${previousLeaderId})`}`),
  LeaderLost: ({ previousLeaderId }) => notice(`no leader is known (was ${previousLeaderId})`),
  LeadershipEstablished: ({ commitIndex }) => good(`a quorum follows; committed through ${commitIndex}`),
  LeadershipLost: ({ reason }) => notice(`no longer leads (${words(reason)})`),
  LeadershipTransferStarted: ({ to }) => plain(`hands leadership to ${to}`),
  LeadershipTransferEnded: ({ to, outcome, reason }) =>
    outcome === "transferred"
      ? good(`${to} has taken over`)
      : notice(`${to} has not taken over (${words(outcome)}${reason === "" ? "" : `: ${words(reason)}`})`),
  TransferRejected: ({ to, reason }) =>
    notice(`leadership is not handed ${to === null ? "over" : `to ${to}`}: ${words(reason)}`),
  LogTruncated: ({ removed, after }) =>
    notice(
      `${removed} uncommitted ${removed === 1 ? "entry" : "entries"} after ${at(after)} replaced by the leader's entries`,
    ),
  LogCompacted: ({ through }) => plain(`log deleted through ${at(through)}`),
  MembershipCommitted: ({ configuration, index }) => good(`${members(configuration)} (index ${index})`),
  MembershipReverted: ({ configuration, index }) => notice(`back to ${members(configuration)} (index ${index})`),
  MemberLostData: ({ message }) => bad(message),
  RemovedFromCluster: ({ message }) => notice(message),
  MembershipRejected: ({ reason }) => notice(`a change was refused: ${words(reason)}`),
  LearnerPromoted: ({ learner }) => good(`${learner} has caught up and becomes a voter`),
  LearnerHeldBack: ({ learner, reason, rounds }) =>
    reason === "slow"
      ? notice(`${learner} is not promoted: it catches up too slowly (${rounds} slow rounds)`)
      : notice(`${learner} is not promoted: too few voters have answered recently`),
  PeerUnreachable: ({ peer, error }) => notice(`${peer} is unreachable: ${error}`),
  PeerRecovered: ({ peer }) => good(`${peer} is reachable again`),
  SnapshotFailed: ({ error }) => bad(`no snapshot: ${error}`),
  SnapshotSaved: ({ last, bytes, ms: tookMs }) => plain(`through ${at(last)}, ${bytes} bytes in ${ms(tookMs)}`),
  SnapshotSent: ({ peer, outcome, ms: tookMs }) =>
    outcome === "acknowledged"
      ? plain(`${peer} has the snapshot after ${ms(tookMs)}`)
      : notice(`${peer} did not get the snapshot (${words(outcome)} after ${ms(tookMs)})`),
  SnapshotInstalled: ({ last }) => good(`state through ${at(last)} came from the leader`),
  SessionExpired: ({ session, idleMs, reason }) =>
    notice(`session ${session} ended after ${ms(idleMs)} idle (${reason})`),
  ApplyingStopped: ({ version, neededVersion }) =>
    bad(`stops applying, because its version ${version} is too old; restart it with version ${neededVersion}`),
  StorageStalled: ({ ms: tookMs }) => notice(`a disk write has taken ${ms(tookMs)} so far`),
  CorruptionDetected: ({ where, action }) => bad(`${where}; ${words(action)}`),
  MessageRejected: ({ from, reason }) => notice(`from ${from ?? "an unknown sender"}: ${reason}`),
  SubscriberFailed: ({ error }) => bad(`a reporter threw: ${error}`),
};

function describe(event: RaftEvent): Description {
  const description = DESCRIPTIONS[event.type] as ((event: RaftEvent) => Description) | undefined;
  return description?.(event) ?? plain(fieldsOf(event));
}

const ENVELOPE: ReadonlySet<string> = new Set(["type", "seq", "runId", "nodeId", "at", "wallTime", "term"]);

/** Formats the fields of an event as `count=3 reason="superseded"`, also for kinds that this version does not know. */
function fieldsOf(event: RaftEvent): string {
  return Object.entries(event)
    .filter(([name]) => !ENVELOPE.has(name))
    .map(([name, value]) => `${name}=${JSON.stringify(value)}`)
    .join(" ");
}

function plain(text: string): Description {
  return { text, tone: "plain" };
}

function good(text: string): Description {
  return { text, tone: "good" };
}

function notice(text: string): Description {
  return { text, tone: "notice" };
}

function bad(text: string): Description {
  return { text, tone: "bad" };
}

function at({ index, term }: LogId): string {
  return `${index}@${term}`;
}

function members(configuration: Configuration): string {
  const learners = configuration.learners.length === 0 ? "" : `, learners ${configuration.learners.join(" ")}`;
  const outgoing = isJoint(configuration) ? `, old voters ${configuration.votersOutgoing.join(" ")}` : "";
  return `voters ${configuration.voters.join(" ") || "none"}${outgoing}${learners}`;
}

function ms(duration: number): string {
  return `${duration < 10 ? duration.toFixed(1) : Math.round(duration)} ms`;
}

/** Turns `higherTerm` into `higher term`. Does not change a text with spaces. */
function words(name: string): string {
  return name.includes(" ") ? name : name.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
}
