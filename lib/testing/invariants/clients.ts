import type { Codec, Committed } from "../../base/ports.js";
import type { LogId, LogIndex, NodeId, Term } from "../../core/entry.js";
import type { SessionResult } from "../../store/sessions/session-command.js";
import { must } from "../invariants.js";
import { type CallHandle, checkLinearizable, History } from "../linearizability.js";
import type { AnyMachine, TaggedCommand } from "../simulation/machines.js";
import { isSameBytes } from "./agreed-log.js";

/** A client's command, from the first attempt to the last answer. */
export interface CommandCall {
  readonly client: string;
  readonly id: number;
  readonly command: unknown;
  /**
   * The highest log index of any command that was acknowledged before this call began. This call's command must get a
   * higher index.
   */
  readonly floor: LogIndex;
  readonly handle: CallHandle<unknown>;
}

interface QueryCall {
  readonly client: string;
  readonly query: unknown;
  /** The answer must reflect all entries through this index. */
  readonly floor: LogIndex;
  /** Records the call's end for the linearizability check. Null for a read that need not be linearizable. */
  readonly handle: CallHandle<unknown> | null;
}

/**
 * A query with its answer. The answer must match the machine's state at some log index from `floor` to `ceiling`.
 * `ceiling` is the commit index when the answer arrived.
 */
interface AnsweredQuery extends QueryCall {
  readonly ceiling: LogIndex;
  readonly answer: unknown;
}

/**
 * Checks the answers that clients get. An acknowledged command is compared with the log at once. At the end, `check`
 * replays the log on a fresh machine to verify the answers to queries, and then checks linearizability.
 */
export class ClientHistory {
  readonly applied: AppliedCommands;
  readonly #history = new History<unknown, unknown>();
  /** Commands without an answer, by id. */
  readonly #open = new Map<number, CommandCall>();
  /** Ids of the refused commands, with the name of the error. */
  readonly #refused = new Map<number, string>();
  readonly #queries: AnsweredQuery[] = [];
  #acknowledgedThrough: LogIndex = 0;
  #nextId = 1;

  /** @param commitIndex gives the highest index that any server has committed. */
  constructor(
    private readonly machine: AnyMachine,
    valueCodec: Codec<unknown>,
    private readonly commitIndex: () => LogIndex,
  ) {
    // For the linearizability check, a command's call ends when the first server applies the command, not when the
    // answer arrives. If the call ended with the answer, a late or lost answer would make it overlap many later calls,
    // and the check would take too long.
    this.applied = new AppliedCommands(valueCodec, (id) => this.#open.get(id)?.handle.tookEffect());
  }

  beginCommand(client: string, command: unknown): CommandCall {
    const call: CommandCall = {
      client,
      id: this.#nextId++,
      command,
      floor: this.#acknowledgedThrough,
      handle: this.#history.begin(client, command),
    };
    this.#open.set(call.id, call);
    return call;
  }

  /**
   * @param appliedIndex null for a linearizable read. For any other read, pass the applied index of the queried node;
   * the answer must not be older than that index.
   */
  beginQuery(client: string, query: unknown, appliedIndex: LogIndex | null): QueryCall {
    return appliedIndex === null
      ? { client, query, floor: this.#acknowledgedThrough, handle: this.#history.begin(client, query) }
      : { client, query, floor: appliedIndex, handle: null };
  }

  /** Call this when a node answers that the command was applied at `index` with the result `value`. */
  acknowledged(
    { id, client, floor, handle }: CommandCall,
    { index, value }: { readonly index: LogIndex; readonly value: unknown },
  ): void {
    this.#open.delete(id);
    handle.done(value);
    const actual = this.applied.indexOf(id);
    must(
      actual === index,
      "acknowledged proposals are never lost",
      () => `${client} is told that command ${id} was applied at ${index}; it was applied at ${String(actual)}`,
    );
    must(
      index <= this.commitIndex(),
      "nothing uncommitted is seen",
      () => `${client} gets a result for index ${index}; the commit index is ${this.commitIndex()}`,
    );
    must(
      index > floor,
      "a command comes after all commands that were acknowledged before its proposal",
      () => `command ${id} of ${client} is at ${index}; ${floor} had been acknowledged when it was proposed`,
    );
    const result = this.#resultAt(index);
    must(
      this.applied.isSame(result, value),
      "a client gets the result that the command had in the log",
      () => `${client} gets ${textOf(value)} for command ${id}; its result at ${index} was ${textOf(result)}`,
    );
    this.#acknowledgedThrough = Math.max(this.#acknowledgedThrough, index);
  }

  /** Call this when a node answers that the command had no effect and never will. */
  refused({ id, handle }: CommandCall, errorName: string): void {
    this.#open.delete(id);
    this.#refused.set(id, errorName);
    handle.failed();
  }

  answered(call: QueryCall, answer: unknown): void {
    call.handle?.done(answer);
    this.#queries.push({ ...call, answer, ceiling: this.commitIndex() });
  }

  unanswered(call: QueryCall): void {
    call.handle?.failed();
  }

  /** Call this once all servers have stopped. Until then, an unanswered command could still take effect. */
  async check(): Promise<void> {
    for (const [id, errorName] of this.#refused) {
      const index = this.applied.indexOf(id);
      must(
        index === undefined,
        "refused proposals never take effect",
        () => `command ${id} took effect at ${String(index)}; its client was told: ${errorName}`,
      );
    }
    for (const { id, handle } of this.#open.values()) {
      const index = this.applied.indexOf(id);
      if (index === undefined) handle.failed();
      else handle.happened(this.#resultAt(index));
    }
    await this.#replay();
    if (this.machine.model === undefined) return;
    const { type, text } = checkLinearizable(this.machine.model, this.#history.calls);
    must(type === "linearizable", "histories are linearizable", () => text);
  }

  /** How many calls of each kind were checked for linearizability, and how many log entries were retries. */
  get checked(): ReadonlyMap<string, number> {
    const counts = new Map<string, number>();
    const add = (kind: string, times = 1): void => void counts.set(kind, (counts.get(kind) ?? 0) + times);
    for (const { operation, outcome } of this.machine.model === undefined ? [] : this.#history.calls) {
      add(this.machine.kindOf?.(operation) ?? "call");
      if (outcome.type === "open" || outcome.at === Infinity) add("among them, never answered");
    }
    if (this.applied.repeats > 0) add("retry in the log", this.applied.repeats);
    return counts;
  }

  /**
   * Applies the log to a fresh machine. Each command must have the same result as it had in the cluster. For each
   * answered query, the machine must give the same answer at some log index between the query's `floor` and `ceiling`.
   */
  async #replay(): Promise<void> {
    const machine = this.machine.create();
    await machine.reset();
    const later = this.#queries.toSorted((a, b) => b.floor - a.floor);
    let current: AnsweredQuery[] = [];
    const commands = this.applied.inOrder();
    for (let i = -1; i < commands.length; i += 1) {
      const entry = commands[i];
      if (entry !== undefined) await this.#applyAgain(machine, entry);
      const next = commands[i + 1]?.index ?? Infinity;
      for (let last = later.at(-1); last !== undefined && last.floor < next; last = later.at(-1)) {
        current.push(last);
        later.pop();
      }
      const unexplained: AnsweredQuery[] = [];
      for (const call of current) {
        const { client, query, answer, floor, ceiling } = call;
        if (this.applied.isSame(await machine.query?.(query), answer)) continue;
        must(
          ceiling >= next,
          "reads see all earlier writes (thesis §6.4)",
          () =>
            `${client} gets ${textOf(answer)} for ${textOf(query)}; no state from ${floor} to ${ceiling} gives this answer`,
        );
        unexplained.push(call);
      }
      current = unexplained;
    }
  }

  async #applyAgain(machine: ReturnType<AnyMachine["create"]>, entry: Committed<unknown>): Promise<void> {
    const [result] = await machine.apply([entry]);
    const before = this.#resultAt(entry.index);
    must(
      this.applied.isSame(result, before),
      "the machine is deterministic",
      () => `entry ${entry.index} gives ${textOf(result)} on replay; in the cluster it gave ${textOf(before)}`,
    );
  }

  #resultAt(index: LogIndex): unknown {
    const result = this.applied.resultAt(index) as SessionResult<unknown> | undefined;
    return result?.type === "applied" ? result.value : undefined;
  }
}

/** The outcome of applying one entry; the same on every server. */
interface AppliedEntry {
  readonly term: Term;
  /** The encoded `SessionResult`. */
  readonly result: Uint8Array;
  /**
   * The command that the machine applied; null if none reached the machine. For example, the entry may open a session,
   * or the session may refuse the command or recognize it as a retry.
   */
  readonly command: TaggedCommand | null;
}

/**
 * The outcome of every applied entry. An entry's outcome is recorded when the first server applies it. Every other
 * server must get the same outcome.
 */
class AppliedCommands {
  readonly #entries = new Map<LogIndex, AppliedEntry>();
  readonly #indexOf = new Map<number, LogIndex>();
  /** How many entries were retries of an earlier command. The session answers a retry with the original result. */
  repeats = 0;

  /** @param onEffect is called with the id of each command that takes effect, when the first server applies it. */
  constructor(
    private readonly valueCodec: Codec<unknown>,
    private readonly onEffect: (id: number) => void,
  ) {}

  /** Call this whenever a server applies an entry, also when it applies the entry again after a restart. */
  observe(server: NodeId, { index, term }: LogId, value: unknown, command: TaggedCommand | null): void {
    const result = this.valueCodec.encode(value);
    const agreed = this.#entries.get(index);
    if (agreed !== undefined) {
      must(
        agreed.command?.id === command?.id,
        "every server applies the same commands",
        () => `${server} applies ${nameOf(command)} at ${index}, another server ${nameOf(agreed.command)}`,
      );
      must(
        isSameBytes(agreed.result, result),
        "every server gives the same results",
        () =>
          `${server} answers ${nameOf(command)} at ${index} with ${textOf(value)}, another server with ${textOf(this.valueCodec.decode(agreed.result))}`,
      );
      return;
    }
    this.#entries.set(index, { term, result, command });
    if (command === null) {
      if ((value as SessionResult<unknown>).type === "applied") this.repeats += 1;
      return;
    }
    const earlier = this.#indexOf.get(command.id);
    must(
      earlier === undefined,
      "a command takes effect once (thesis §6.3)",
      () => `${server} applies ${nameOf(command)} at ${index}, after ${String(earlier)}`,
    );
    this.#indexOf.set(command.id, index);
    this.onEffect(command.id);
  }

  /** The index at which the command took effect, if it did. */
  indexOf(id: number): LogIndex | undefined {
    return this.#indexOf.get(id);
  }

  /** The commands that took effect, in log order. */
  inOrder(): Committed<unknown>[] {
    return [...this.#entries]
      .flatMap(([index, { term, command }]) => (command === null ? [] : { index, term, command: command.command }))
      .sort((a, b) => a.index - b.index);
  }

  /** The entry's `SessionResult`, which wraps the result from the state machine. */
  resultAt(index: LogIndex): unknown {
    const entry = this.#entries.get(index);
    return entry === undefined ? undefined : this.valueCodec.decode(entry.result);
  }

  isSame(a: unknown, b: unknown): boolean {
    return isSameBytes(this.valueCodec.encode(a), this.valueCodec.encode(b));
  }
}

function nameOf(command: TaggedCommand | null): string {
  return command === null ? "no command" : `command ${command.id}, ${textOf(command.command)},`;
}

/** Like `JSON.stringify`, but also accepts bigints, which a user's state machine may use. */
export function textOf(value: unknown): string {
  return JSON.stringify(value, (_key, part: unknown) => (typeof part === "bigint" ? String(part) : part));
}
