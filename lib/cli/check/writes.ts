import { filter, firstValueFrom, Subject } from "rxjs";
import { systemClock } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import type { NodePlan } from "../cluster.js";
import type { HttpClient, HttpReply } from "../http-client.js";
import { shortMessageOf } from "../terminal.js";

interface WriterOptions {
  /** The number of the first key. Default 0. */
  readonly first?: number;
  /** Called before each key. Writing ends when it returns true. */
  readonly isEnough: (begun: number) => boolean;
  /** Requests in progress at once. */
  readonly clients: number;
  readonly signal: AbortSignal;
  /**
   * Called after each acknowledgement, with the number of acknowledgements so far and the time (by `now`) at which the
   * request was sent.
   */
  readonly onAcknowledged: (count: number, sentAtMs: number) => void;
  readonly now: () => number;
}

export interface WriteReport {
  /**
   * The revision at which each write was acknowledged. The first element belongs to the key with the number `first`.
   */
  readonly revisions: readonly number[];
  readonly retries: Retries;
}

export function keyOf(number: number): string {
  return `check/${String(number).padStart(8, "0")}`;
}

/** Returns a unique value, so that the check notices a value under the wrong key. */
export function valueOf(number: number): string {
  return `value ${number} ${"·".repeat(number % 32)} of this check`;
}

/**
 * Writes every key, through all nodes in turn and with many clients at once. A write with an unknown outcome is
 * repeated on the next node, because writing the same value twice does no harm. `targets` may change while the function
 * runs. @throws {Error} if a write is refused for good, or the signal is aborted.
 */
export async function writeAll(targets: readonly Target[], options: WriterOptions): Promise<WriteReport> {
  const revisions: number[] = [];
  const { first = 0, isEnough, signal } = options;
  let next = 0;
  let acknowledged = 0;
  const retries = new Retries();
  const client = async (): Promise<void> => {
    while (!isEnough(next)) {
      const at = next++;
      revisions[at] = await write(first + at);
    }
  };
  const write = async (number: number): Promise<number> => {
    const { reply, target, sentAtMs } = await retries.untilAnswered(signal, async (attempt) => {
      const target = targets[(number + attempt) % targets.length];
      if (target === undefined) throw new Error("there is no node to write to");
      const sentAtMs = options.now();
      return { target, sentAtMs, ...(await target.put(keyOf(number), valueOf(number))) };
    });
    const { status, body } = reply;
    if (status !== 200 && status !== 201)
      throw new Error(`node ${target.id} refused to write ${keyOf(number)}: ${status} ${body.toString().trim()}`);
    acknowledged += 1;
    options.onAcknowledged(acknowledged, sentAtMs);
    return (JSON.parse(body.toString()) as { revision: number }).revision;
  };
  await Promise.all(Array.from({ length: options.clients }, client));
  return { revisions, retries };
}

interface VerifierOptions {
  /** Reads in progress at once, per node. */
  readonly clients: number;
  readonly signal: AbortSignal;
  readonly onRead: (count: number) => void;
}

export interface VerifyReport {
  readonly reads: number;
  readonly retries: Retries;
  /** Sentences about acknowledged writes that a node lost. */
  readonly violations: readonly string[];
}

/** Reads every acknowledged key from every node with a linearizable read. @throws {Error} if the signal is aborted. */
export async function verifyAll(
  targets: readonly Target[],
  written: Pick<WriteReport, "revisions">,
  options: VerifierOptions,
): Promise<VerifyReport> {
  const violations: string[] = [];
  let reads = 0;
  const retries = new Retries();
  const read = async (target: Target, number: number, revision: number): Promise<void> => {
    const { reply } = await retries.untilAnswered(options.signal, () => target.get(keyOf(number)));
    const violation = violationOf(reply, number, revision);
    if (violation !== null) violations.push(`node ${target.id}, ${keyOf(number)}: ${violation}`);
    reads += 1;
    options.onRead(reads);
  };
  const readAll = async (target: Target): Promise<void> => {
    let next = 0;
    const client = async (): Promise<void> => {
      for (let number = next++; number < written.revisions.length; number = next++)
        await read(target, number, written.revisions[number] ?? 0);
    };
    await Promise.all(Array.from({ length: options.clients }, client));
  };
  await Promise.all(targets.map(readAll));
  return { reads, retries, violations };
}

/**
 * A repeated write may have been executed after the acknowledged one. Then the value is the same, and the revision is
 * later.
 */
function violationOf({ status, body, headers: { etag } }: HttpReply, number: number, revision: number): string | null {
  const value = body.toString();
  if (status === 404) return `acknowledged at revision ${revision}, but missing`;
  if (status !== 200) return `the read was answered with ${status} ${value.trim()}`;
  if (value !== valueOf(number))
    return `acknowledged as ${JSON.stringify(valueOf(number))}, but read as ${JSON.stringify(value.slice(0, 100))}`;
  const found = Number(etag?.replaceAll('"', ""));
  return found >= revision ? null : `acknowledged at revision ${revision}, but read at ${etag ?? "none"}`;
}

/** The outcome of one request. */
export type Outcome =
  | { readonly type: "answered"; readonly reply: HttpReply }
  /**
   * The request had no answer, or the answer asks to repeat it. A write may have taken effect. `why` is a code such as
   * `ECONNREFUSED` or `504 timeout`.
   */
  | { readonly type: "retry"; readonly why: string };

/** One node, as the check's clients see it. */
export interface Target {
  readonly id: string;
  put(key: string, value: string): Promise<Outcome>;
  get(key: string): Promise<Outcome>;
}

export function httpTarget(client: HttpClient, member: NodePlan): Target {
  const url = (key: string): string => `${member.url}/kv/${encodeURIComponent(key)}`;
  return {
    id: member.id,
    put: (key, value) => outcomeOf(client.send("PUT", url(key), { body: value })),
    get: (key) => outcomeOf(client.send("GET", url(key))),
  };
}

async function outcomeOf(sent: Promise<HttpReply>): Promise<Outcome> {
  try {
    const reply = await sent;
    if (reply.status !== 503 && reply.status !== 504) return { type: "answered", reply };
    const { error } = JSON.parse(reply.body.toString()) as { error: { code: string } };
    return { type: "retry", why: `${reply.status} ${error.code}` };
  } catch (error) {
    return { type: "retry", why: (error as { code?: string }).code ?? shortMessageOf(error) };
  }
}

/** Repeats requests, and counts the repetitions by reason. */
class Retries {
  readonly #counts = new Map<string, number>();

  /** Waits a little longer after each failed attempt: 10 to 100 ms. @throws the reason of the signal. */
  async untilAnswered<T extends Outcome>(
    signal: AbortSignal,
    send: (attempt: number) => Promise<T>,
  ): Promise<T & { readonly type: "answered" }> {
    for (let attempt = 0; ; attempt += 1) {
      signal.throwIfAborted();
      const outcome = await send(attempt);
      if (outcome.type === "answered") return outcome as T & { readonly type: "answered" };
      this.#counts.set(outcome.why, (this.#counts.get(outcome.why) ?? 0) + 1);
      await pause(Math.min(100, 10 * (attempt + 1)), systemClock);
    }
  }

  /** `12 sent again (10 × ECONNREFUSED, 2 × 504 timeout)`. */
  get text(): string {
    const total = [...this.#counts.values()].reduce((sum, count) => sum + count, 0);
    const reasons = [...this.#counts].sort(([, a], [, b]) => b - a).map(([why, count]) => `${count} × ${why}`);
    return `${total} sent again${total === 0 ? "" : ` (${reasons.join(", ")})`}`;
  }
}

/** The result of killing the leader. */
export interface Failover {
  readonly killed: NodePlan;
  readonly killedTerm: number;
  /** Writes acknowledged before the kill. */
  readonly writesBefore: number;
  /** The time from the kill to the first acknowledgement of a write that was sent after the kill. */
  readonly failoverMs: number;
}

/**
 * Reports when a number of writes is acknowledged, or when the first write sent after a given moment is acknowledged.
 */
export class Acknowledgements {
  count = 0;
  readonly #noted = new Subject<{ readonly count: number; readonly sentAtMs: number; readonly atMs: number }>();

  constructor(readonly now: () => number) {}

  note(count: number, sentAtMs: number): void {
    this.count = count;
    this.#noted.next({ count, sentAtMs, atMs: this.now() });
  }

  /** Resolves with the time once this many writes are acknowledged. */
  async reached(count: number): Promise<number> {
    return (await firstValueFrom(this.#noted.pipe(filter((each) => each.count >= count)))).atMs;
  }

  /** Resolves with the time of the first acknowledgement of a write that was sent after `momentMs`. */
  async sentAfter(momentMs: number): Promise<number> {
    return (await firstValueFrom(this.#noted.pipe(filter(({ sentAtMs }) => sentAtMs > momentMs)))).atMs;
  }
}
