import type { HttpClient } from "../../../lib/cli/http-client.js";
import { untilReady, type StateReport, stateOf, poll } from "../../../lib/cli/cluster.js";
import { checkLinearizable, type History } from "../../../lib/testing/linearizability.js";
import type { Dice } from "../../../lib/testing/simulation/plan.js";
import { keyValueModel, type KeyValueOperation, type KeyValueResult } from "../simulation/key-value-model.js";
import type { ChaosCluster, ChaosMember } from "./cluster.js";

const PAGE_ENTRIES = 1000;
const REGISTER_PREFIX = "register/";

interface Listed {
  readonly key: string;
  readonly revision: number;
  readonly value: string;
}

/** Waits until all nodes are ready and have the same state. Rejects with the differences after the time limit. */
export async function converge(
  client: HttpClient,
  members: readonly ChaosMember[],
  withinMs: number,
): Promise<StateReport> {
  const signal = AbortSignal.timeout(withinMs);
  await Promise.all(members.map((member) => untilReady(client, member, signal)));
  let last: readonly (StateReport | null)[] = [];
  const agree = async (): Promise<StateReport | null> => {
    last = await Promise.all(members.map((member) => stateOf(client, member).catch(() => null)));
    const [first = null] = last;
    return first !== null && last.every((state) => state?.sha256 === first.sha256 && state.index === first.index)
      ? first
      : null;
  };
  return poll(agree, signal, "the same state on all nodes").catch((error: unknown) => {
    throw new Error(
      `the nodes did not converge: ${members.map(({ id }, i) => `${id} ${JSON.stringify(last[i])}`).join(", ")}`,
      { cause: error },
    );
  });
}

/**
 * Reads all keys of a node. Compares the entries with the ledger, and adds the values of the registers to the
 * history. Returns the problems.
 */
export async function readBack(
  client: HttpClient,
  member: ChaosMember,
  ledger: Ledger,
  registers: Registers,
  history: History<KeyValueOperation, KeyValueResult>,
): Promise<string[]> {
  const name = `final reader of ${member.id}`;
  const calls = registers.keys.map((key) => ({ key, call: history.begin(name, { type: "get", key }) }));
  const found = new Map((await listAll(client, member, REGISTER_PREFIX)).map((entry) => [entry.key, entry]));
  for (const { key, call } of calls) {
    const entry = found.get(key);
    call.done({ type: "entry", entry: entry === undefined ? null : { value: entry.value, revision: entry.revision } });
  }
  const entries = await listAll(client, member, LEDGER_PREFIX);
  return ledger.problems(member.id, new Map(entries.map(({ key, value }) => [key, value])));
}

/** Returns why the history is not linearizable; null if it is. */
export function judgeHistory(history: History<KeyValueOperation, KeyValueResult>): string | null {
  const verdict = checkLinearizable(keyValueModel, history.calls);
  return verdict.type === "linearizable" ? null : verdict.text;
}

/** Compares each node's metrics with the fold of its events. Returns the differences. */
export async function foldProblems(cluster: ChaosCluster): Promise<string[]> {
  const differences = await Promise.all(
    cluster.members.map(async (member) => ({ id: member.id, difference: await cluster.foldDifference(member) })),
  );
  return differences.flatMap(({ id, difference }) =>
    difference === null ? [] : [`node ${id}: the metrics are not the fold of the events: ${difference}`],
  );
}

async function listAll(client: HttpClient, member: ChaosMember, prefix: string): Promise<Listed[]> {
  const entries: Listed[] = [];
  for (let after: string | null = null; ;) {
    const url = `${member.url}/kv?prefix=${encodeURIComponent(prefix)}&limit=${PAGE_ENTRIES}&values=base64${after === null ? "" : `&after=${encodeURIComponent(after)}`}`;
    const { status, body } = await client.send("GET", url);
    if (status !== 200)
      throw new Error(`node ${member.id} could not be read from at the end: ${status} ${body.toString().trim()}`);
    const page = JSON.parse(body.toString()) as { entries: Listed[]; next: string | null };
    for (const { key, revision, value } of page.entries)
      entries.push({ key, revision, value: Buffer.from(value, "base64").toString() });
    if (page.next === null) return entries;
    after = page.next;
  }
}

/** The outcome of writing an entry. `found`: the key already existed, although only this call writes it. */
type EntryOutcome = "acknowledged" | "refused" | "unknown" | "found";

const LEDGER_PREFIX = "ledger/";

/**
 * Keys that are written once, each by a single call. At the end, every acknowledged entry must exist, and no refused
 * entry may exist.
 */
export class Ledger {
  readonly #fates = new Map<string, EntryOutcome>();
  #count = 0;

  /** Returns a new key. */
  next(): string {
    this.#count += 1;
    return `${LEDGER_PREFIX}${String(this.#count).padStart(8, "0")}`;
  }

  /** The value of a key; unique, so that a value under the wrong key is noticed. */
  valueOf(key: string): string {
    return `entry of ${key}`;
  }

  note(key: string, fate: EntryOutcome): void {
    this.#fates.set(key, fate);
  }

  count(fate: EntryOutcome): number {
    return [...this.#fates.values()].filter((each) => each === fate).length;
  }

  /** Writes that were executed twice, in sentences. */
  get doubles(): string[] {
    return [...this.#fates].flatMap(([key, fate]) =>
      fate === "found"
        ? [`${key} was written twice: only one call writes this key, but the call found an existing entry`]
        : [],
    );
  }

  /**
   * Compares the ledger with a node's entries. Returns the differences in sentences. `found` has every key of the
   * node with the ledger's prefix.
   */
  problems(node: string, found: ReadonlyMap<string, string>): string[] {
    const problems: string[] = [];
    for (const [key, fate] of this.#fates) {
      const value = found.get(key);
      if (fate === "acknowledged" && value === undefined)
        problems.push(`${key} was acknowledged, but node ${node} does not have it`);
      if (fate === "refused" && value !== undefined) problems.push(`${key} was refused, but node ${node} has it`);
      if (value !== undefined && value !== this.valueOf(key))
        problems.push(
          `${key} was written as ${JSON.stringify(this.valueOf(key))}, but node ${node} has ${JSON.stringify(value.slice(0, 100))}`,
        );
    }
    for (const key of found.keys())
      if (!this.#fates.has(key)) problems.push(`${key} was never written, but node ${node} has it`);
    return problems;
  }
}

/** A key that many clients read and write. */
export interface Register {
  readonly key: string;
  calls: number;
  /** Writes with an unknown outcome. */
  unknown: number;
}

/**
 * The limits for one key. Above a limit, a new key replaces the old one. The linearizability checker's work grows with
 * each call on a key, and most with calls of unknown outcome.
 */
const MAX_CALLS = 300;
const MAX_UNKNOWN = 8;

/**
 * The keys that clients share. There are only a few at a time, so that clients collide. Each key is used only for a
 * while, so that its history stays small.
 */
export class Registers {
  readonly #current: Register[];
  readonly #keys: string[] = [];

  constructor(count: number) {
    this.#current = Array.from({ length: count }, () => this.#next());
  }

  /** All keys so far. */
  get keys(): readonly string[] {
    return this.#keys;
  }

  pick(dice: Dice): Register {
    const at = dice.whole(0, this.#current.length - 1);
    let register = this.#current[at] ?? this.#next();
    if (register.calls >= MAX_CALLS || register.unknown >= MAX_UNKNOWN) {
      register = this.#next();
      this.#current[at] = register;
    }
    register.calls += 1;
    return register;
  }

  #next(): Register {
    const key = `register/${String(this.#keys.length).padStart(6, "0")}`;
    this.#keys.push(key);
    return { key, calls: 0, unknown: 0 };
  }
}
