import type { RaftEventBody } from "../../core/events.js";
import type { RaftMessage } from "../../core/messages.js";
import type { Input } from "../../core/turn.js";
import type { ObservedTurn } from "../../node/engine/turn-loop.js";

interface TurnLine {
  readonly at: number;
  readonly number: number;
  readonly runId: string;
  readonly turn: ObservedTurn;
}

interface EventLine {
  readonly at: number;
  readonly runId: string;
  readonly event: RaftEventBody;
}

/** An error message shows at most this many lines, from the end of the transcript. */
const TAIL_LINES = 60;

/**
 * Records a simulation in three forms:
 * - `digest`: a hash of everything that happened.
 * - `tail`: the last few turns in full. A turn is one step of a node, with its inputs and outputs.
 * - `summary`: the whole run, with the faults, operations, answers and most important events.
 *
 * Turns and events become text only when `tail` or `summary` is called.
 */
export class Transcript {
  readonly #hash = new StructuralHash();
  readonly #tail: (TurnLine | string)[] = [];
  readonly #summary: (EventLine | string)[] = [];
  /** The number of turns of all nodes together. */
  turns = 0;

  /** A hash of the whole run: equal for equal runs, on any machine. */
  get digest(): string {
    return this.#hash.digest;
  }

  /** Records a fault, an operation, or an answer to a client. */
  note(at: number, text: string): void {
    this.#hash.add(at);
    this.#hash.add(text);
    const line = `${atText(at)}  ── ${text}`;
    this.#keep(line);
    this.#summary.push(line);
  }

  turn(at: number, runId: string, turn: ObservedTurn): void {
    this.turns += 1;
    this.#hash.add(runId);
    this.#hash.add(turn.now);
    this.#hash.add(turn.inputs);
    this.#hash.add(turn.output);
    this.#hash.add(turn.events);
    this.#keep({ at, number: this.turns, runId, turn });
    for (const event of turn.events) if (SUMMARY_EVENTS.has(event.type)) this.#summary.push({ at, runId, event });
  }

  /** The last lines in full, oldest first. */
  tail(): string[] {
    return this.#tail.map((line) => (typeof line === "string" ? line : describeTurn(line)));
  }

  /** A summary of the whole run, oldest line first: faults, operations, answers, changes of role, and commits. */
  summary(): string[] {
    return this.#summary.map((line) =>
      typeof line === "string" ? line : `${atText(line.at)}  ${line.runId} ${describeEvent(line.event)}`,
    );
  }

  #keep(line: TurnLine | string): void {
    this.#tail.push(line);
    if (this.#tail.length > TAIL_LINES) this.#tail.shift();
  }
}

/** The events that `Transcript.summary` includes. */
const SUMMARY_EVENTS: ReadonlySet<RaftEventBody["type"]> = new Set([
  "RoleChanged",
  "VoteGranted",
  "CommitAdvanced",
  "LogTruncated",
  "MembershipAppended",
  "MembershipCommitted",
  "MembershipReverted",
  "SnapshotSaved",
  "SnapshotInstalled",
  "CorruptionDetected",
  "FatalErrorRaised",
  "NodeStarted",
] as const);

function describeTurn({ at, number, runId, turn }: TurnLine): string {
  const { inputs, output, events } = turn;
  const parts: string[] = [];
  if (inputs.length > 0) parts.push(`← ${inputs.map(inputText).join(", ")}`);
  if (output.write !== null) {
    const { id, hardState, truncateAfter, entries } = output.write;
    const what = [
      hardState === null ? "" : `term ${hardState.term} vote ${String(hardState.votedFor)}`,
      truncateAfter === null ? "" : `cut after ${truncateAfter}`,
      entries.length === 0 ? "" : rangeText(entries),
    ];
    parts.push(`write ${id} (${what.filter((text) => text !== "").join(", ")})`);
  }
  if (output.messages.length > 0)
    parts.push(`→ ${output.messages.map(({ to, message }) => `${to}: ${messageText(message)}`).join(", ")}`);
  if (events.length > 0) parts.push(`! ${events.map((event) => event.type).join(" ")}`);
  return `${atText(at)}  #${number} ${runId}  ${parts.join("  ")}`;
}

function inputText(input: Input): string {
  switch (input.type) {
    case "message":
      return `${input.from}: ${messageText(input.message)}`;
    case "propose":
      return `propose ${input.payloads.length}${input.hasRemoteCaller === true ? ", for a remote caller" : ""}`;
    case "read":
      return input.origin === undefined ? "read" : `read of ${input.origin.id} t${input.origin.term}`;
    case "persisted":
      return `persisted ${input.writeId}`;
    case "applied":
      return `applied ${input.through}`;
    case "entriesRead":
      return `read for ${input.peer} ${rangeText(input.entries)}`;
    case "connection":
      return `${input.peer} ${input.up ? "up" : "down"}`;
    default:
      return input.type;
  }
}

function messageText(message: RaftMessage): string {
  const term = `t${message.term}`;
  switch (message.type) {
    case "preVoteRequest":
    case "voteRequest":
      return `${message.type}(${term}, last ${message.lastLog.index}/${message.lastLog.term})`;
    case "preVoteReply":
    case "voteReply":
      return `${message.type}(${term}, ${message.granted ? "yes" : "no"})`;
    case "append":
      return `append(${term} r${message.round}, after ${message.previous.index}/${message.previous.term}, ${rangeText(message.entries)}, commit ${message.commit})`;
    case "appendReply":
      return `appendReply(${term} r${message.round}, ${message.matched})`;
    case "appendRejected":
      return `appendRejected(${term} r${message.round}, ${message.rejected}, hint ${message.hint.index}/${message.hint.term})`;
    case "heartbeat":
      return `heartbeat(${term} r${message.round}, commit ${message.commit})`;
    case "heartbeatReply":
      return `heartbeatReply(${term} r${message.round})`;
    default:
      return `${message.type}(${term})`;
  }
}

function rangeText(entries: readonly { readonly index: number; readonly term: number }[]): string {
  const [first, last] = [entries[0], entries.at(-1)];
  if (first === undefined || last === undefined) return "no entries";
  return first === last ? `${first.index}/${first.term}` : `${first.index}/${first.term}…${last.index}/${last.term}`;
}

/** Formats the time for the beginning of a line. */
export function atText(at: number): string {
  return `${at.toFixed(3)} ms`.padStart(14);
}

function describeEvent(event: RaftEventBody): string {
  switch (event.type) {
    case "RoleChanged":
      return `is ${event.to} in term ${event.term} (${event.reason})`;
    case "CommitAdvanced":
      return `commits through ${event.to.index}`;
    case "NodeStarted":
      return `is up in term ${event.term}`;
    default: {
      const { type, term, ...fields } = event;
      return `${type} in term ${term} ${JSON.stringify(fields)}`;
    }
  }
}

/**
 * Statistics of a simulation. Each field maps a name, such as the name of a fault, to how often it occurred.
 */
export interface SimulationCounts {
  readonly events: Record<string, number>;
  readonly faults: Record<string, number>;
  /** Actions of the simulated operators, such as membership changes. */
  readonly operations: Record<string, number>;
  readonly inputs: Record<string, number>;
  readonly messages: Record<string, number>;
  /** Calls made by clients and operators, by outcome: `propose done`, `propose: NotLeaderError`. */
  readonly calls: Record<string, number>;
  /**
   * The calls that were checked for linearizability, by kind, such as `put`. Also counts unanswered calls and retries.
   * For example, `retry in the log` is the number of log entries that repeat an earlier command.
   */
  readonly checked: Record<string, number>;
}

export type CountFamily = keyof SimulationCounts;

export function emptyCounts(): SimulationCounts {
  return { events: {}, faults: {}, operations: {}, inputs: {}, messages: {}, calls: {}, checked: {} };
}

export function count(counts: SimulationCounts, family: CountFamily, name: string, times = 1): void {
  const table = counts[family];
  table[name] = (table[name] ?? 0) + times;
}

/** Cached, because test runners make every access to a global such as `Math` slow. */
const imul = Math.imul.bind(Math);
/**
 * When a float64 is viewed as two 32-bit words, this is the index of the low word: 0 on little-endian machines, 1 on
 * big-endian ones. Hashing the low word first gives the same hash on both.
 */
const LOW_WORD = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1 ? 0 : 1;

/**
 * Values such as `true` and `null` are hashed as this offset plus a small code, so that they don't get the same hash as
 * small numbers such as 1.
 */
const NO_NUMBER = 0x5bd1e995;

/** A 64-bit hash of a stream of plain data. It covers all values, the field names and the order of the fields. */
class StructuralHash {
  #low = 0x811c9dc5;
  #high = 0x01000193;
  readonly #float = new Float64Array(1);
  readonly #words = new Uint32Array(this.#float.buffer);
  /** A cache of the hashes of texts, since the same field names and ids occur many times. */
  readonly #texts = new Map<string, number>();

  get digest(): string {
    return [this.#high, this.#low].map((word) => (word >>> 0).toString(16).padStart(8, "0")).join("");
  }

  add(value: unknown): void {
    switch (typeof value) {
      case "number":
        this.#number(value);
        break;
      case "string":
        this.#mix(this.#text(value));
        break;
      case "object":
        this.#object(value);
        break;
      default:
        this.#mix(NO_NUMBER + (value === true ? 1 : value === false ? 2 : 3));
    }
  }

  #number(value: number): void {
    const word = value | 0;
    if (word === value && (word !== 0 || 1 / value > 0)) {
      this.#mix(word);
      return;
    }
    this.#float[0] = value;
    this.#mix(this.#words[LOW_WORD] ?? 0);
    this.#mix(this.#words[1 - LOW_WORD] ?? 0);
  }

  #object(value: object | null): void {
    if (value === null) this.#mix(NO_NUMBER + 4);
    else if (value instanceof Uint8Array) this.#bytes(value);
    else if (Array.isArray(value)) {
      this.#mix(NO_NUMBER + 6 + value.length);
      for (const item of value as unknown[]) this.add(item);
    } else {
      for (const key in value) {
        this.#mix(this.#text(key));
        this.add((value as Record<string, unknown>)[key]);
      }
      this.#mix(NO_NUMBER + 5);
    }
  }

  #bytes(bytes: Uint8Array): void {
    this.#mix(bytes.length);
    for (let i = 0; i < bytes.length; i += 1) this.#mix(bytes[i] ?? 0);
  }

  #text(text: string): number {
    const isName = text.length <= 24;
    let hash = isName ? this.#texts.get(text) : undefined;
    if (hash === undefined) {
      hash = 0x811c9dc5;
      for (let i = 0; i < text.length; i += 1) hash = imul(hash ^ text.charCodeAt(i), 0x01000193);
      if (isName) this.#texts.set(text, hash);
    }
    return hash;
  }

  #mix(word: number): void {
    this.#low = imul(this.#low ^ word, 0x01000193);
    this.#high = imul(((this.#high << 5) | (this.#high >>> 27)) ^ this.#low ^ word, 0x85ebca6b);
  }
}
