import type { Page } from "../../../lib/base/comparable.js";
import type { Codec, Committed, StateMachine } from "../../../lib/base/ports.js";
import type { AnyMachine, SimulatedMachine } from "../../../lib/testing/simulation/machines.js";
import type { Dice } from "../../../lib/testing/simulation/plan.js";
import {
  type KeyValueExpectation,
  keyValueModel,
  type KeyValueOperation,
  type KeyValueResult,
} from "./key-value-model.js";
import { oneChunk } from "./database.js";
import { LISTS } from "./stores/lists.js";

/** A command for the `journal` state machine below. */
interface JournalCommand {
  readonly id: number;
  /** The length of the encoded command. */
  readonly bytes: number;
}

/** The number of commands so far, and a digest of all of them in order. */
interface JournalState {
  readonly count: number;
  readonly digest: number;
}

const EMPTY_JOURNAL: JournalState = Object.freeze({ count: 0, digest: 0 });

/**
 * The number of keys in the key-value store. With fewer keys, each key would get too many calls for the linearizability
 * check. With more keys, clients would rarely contend for a key.
 */
const KEYS = 12;
/** The number of different values. It is small, so that a compare-and-set often finds the value that it expects. */
const VALUES = 4;
/** The state has one to three pages, so that writes and faults fall between them. */
const PAGE_KEYS = 5;

type Get = KeyValueOperation & { readonly type: "get" };
type Write = Exclude<KeyValueOperation, Get>;

const jsonCodec: Codec<unknown> = {
  encode: (value) => new TextEncoder().encode(JSON.stringify(value)),
  decode: (bytes): unknown => JSON.parse(new TextDecoder().decode(bytes)),
};

/**
 * A state machine that counts and hashes its commands. Each result depends on all commands before it, so a lost,
 * repeated or misplaced command changes the result.
 */
const journal: SimulatedMachine<JournalCommand, JournalState, null, JournalState> = {
  create: () => new JournalMachine(),
  nextCommand: (dice) => ({ id: dice.whole(1, 2 ** 31), bytes: dice.pick([8, 8, 64, 200]) }),
  nextQuery: () => null,
  commandCodec: {
    encode({ id, bytes }) {
      const payload = new Uint8Array(bytes);
      new DataView(payload.buffer).setFloat64(0, id);
      return payload;
    },
    decode: (payload) => ({
      id: new DataView(payload.buffer, payload.byteOffset).getFloat64(0),
      bytes: payload.length,
    }),
  },
  valueCodec: jsonCodec,
  model: {
    initial: EMPTY_JOURNAL,
    step(state: JournalState, command: JournalCommand | null, result: JournalState) {
      const next = command === null ? state : after(state, command);
      return next.count === result.count && next.digest === result.digest ? next : undefined;
    },
    stepOpen: (state: JournalState, command: JournalCommand | null) =>
      command === null ? undefined : after(state, command),
    identify: ({ count, digest }: JournalState) => `${count},${digest}`,
    isRead: (command: JournalCommand | null) => command === null,
  },
  kindOf: (command) => (command === null ? "read" : "append"),
};

/** A key-value store with get, put and delete. A put or delete may have a precondition. */
const keyValue: SimulatedMachine<Write, KeyValueResult, Get, KeyValueResult> = {
  create: () => new KeyValueStore(),
  nextCommand(dice) {
    const key = keyFrom(dice);
    const value = { value: valueFrom(dice) };
    const expect = dice.pick([null, null, "absent", "present", value, value] as const);
    const condition = expect === null ? {} : { expect };
    return dice.chance(0.25)
      ? { type: "delete", key, ...condition }
      : { type: "put", key, value: valueFrom(dice), ...condition };
  },
  nextQuery: (dice) => ({ type: "get", key: keyFrom(dice) }),
  commandCodec: jsonCodec as Codec<Write>,
  valueCodec: jsonCodec,
  model: keyValueModel,
  kindOf: (operation) =>
    operation.type === "get" || operation.expect === undefined ? operation.type : `conditional ${operation.type}`,
};

/** The state machine of each workload. */
export const MACHINES = {
  journal: journal as unknown as AnyMachine,
  "key-value": keyValue as unknown as AnyMachine,
  store: LISTS as unknown as AnyMachine,
} as const;

class JournalMachine implements StateMachine<JournalCommand, JournalState, null, JournalState> {
  readonly copiesState = true;
  #state = EMPTY_JOURNAL;

  apply(batch: readonly Committed<JournalCommand>[]): JournalState[] {
    return batch.map(({ command }) => (this.#state = after(this.#state, command)));
  }

  query(): JournalState {
    return this.#state;
  }

  comparable(from?: unknown): Page {
    const { count, digest } = this.#state;
    return from === undefined ? { data: { count }, next: "digest" } : { data: { digest } };
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return oneChunk(journalBytes(this.#state));
  }

  /** @throws {Error} if the chunks come from different snapshots. */
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const bytes = await allBytes(chunks);
    const end = bytes.indexOf(0);
    const state = jsonCodec.decode(bytes.subarray(0, end)) as JournalState;
    if (!Buffer.from(journalBytes(state)).equals(bytes))
      throw new Error(`the snapshot of ${state.count} commands is mixed with another snapshot`);
    this.#state = state;
  }

  reset(): void {
    this.#state = EMPTY_JOURNAL;
  }
}

function after({ count, digest }: JournalState, { id }: JournalCommand): JournalState {
  return { count: count + 1, digest: (Math.imul(digest, 31) + id) | 0 };
}

/**
 * Encodes the state, followed by up to 4000 bytes of padding that is computed from the state. `restore` recomputes the
 * padding to detect a mix of chunks from different snapshots.
 */
function journalBytes(state: JournalState): Uint8Array {
  const padding = new Uint8Array(1 + ((state.digest >>> 0) % 4000));
  for (let i = 1; i < padding.length; i += 1) padding[i] = state.digest + 31 * i;
  return Buffer.concat([jsonCodec.encode(state), padding]);
}

interface StoredValue {
  readonly value: string;
  /** The index of the entry that put the value. */
  readonly revision: number;
}

class KeyValueStore implements StateMachine<Write, KeyValueResult, Get, KeyValueResult> {
  readonly copiesState = true;
  #entries = new Map<string, StoredValue>();

  apply(batch: readonly Committed<Write>[]): KeyValueResult[] {
    return batch.map(({ index, command }) => this.#write(command, index));
  }

  query({ key }: Get): KeyValueResult {
    return { type: "entry", entry: this.#entries.get(key) ?? null };
  }

  comparable(after: unknown = ""): Page {
    const rest = [...this.#entries].filter(([key]) => key > (after as string)).sort(([a], [b]) => (a < b ? -1 : 1));
    const page = rest.slice(0, PAGE_KEYS);
    return { data: Object.fromEntries(page), next: rest.length > PAGE_KEYS ? page.at(-1)?.[0] : undefined };
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return oneChunk(jsonCodec.encode([...this.#entries]));
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.#entries = new Map(jsonCodec.decode(await allBytes(chunks)) as [string, StoredValue][]);
  }

  reset(): void {
    this.#entries = new Map();
  }

  #write(command: Write, index: number): KeyValueResult {
    const { key, expect } = command;
    const before = this.#entries.get(key);
    if (!isMet(expect, before)) return { type: "conflict", revision: before?.revision ?? null };
    if (command.type === "delete") return { type: "deleted", existed: this.#entries.delete(key) };
    this.#entries.set(key, { value: command.value, revision: index });
    return { type: "stored", revision: index, created: before === undefined };
  }
}

function isMet(expect: KeyValueExpectation | undefined, before: StoredValue | undefined): boolean {
  if (expect === undefined) return true;
  if (expect === "absent") return before === undefined;
  if (before === undefined) return false;
  if (expect === "present") return true;
  return "value" in expect ? before.value === expect.value : expect.includes(before.revision);
}

function keyFrom(dice: Dice): string {
  return `k${dice.whole(1, KEYS)}`;
}

function valueFrom(dice: Dice): string {
  return `v${dice.whole(1, VALUES)}`;
}

async function allBytes(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const read: Uint8Array[] = [];
  for await (const chunk of chunks) read.push(chunk);
  return Buffer.concat(read);
}
