/** The form of a row, and the misbehaviours that fit any method. */
import type { AnyNode } from "./ways.js";
import type { Sleep } from "./parts.js";

/** The stages of a member's life, in their order. */
export const STAGES = ["first start", "work", "restart", "install", "serve", "last stop"] as const;
export type Stage = (typeof STAGES)[number];

export type Part = "stateMachine" | "onDisk" | "codec" | "storage" | "transport";

export type Method = (...values: never[]) => unknown;

/** What a misbehaving method may use. */
export interface Tools {
  /** The method as it should be. */
  readonly proper: (...values: unknown[]) => never;
  /** The object that has the method. */
  readonly part: { counts: Uint8Array };
  readonly sleep: Sleep;
  /** These two call the member that has the part. `propose` logs a command that changes no count. */
  readonly node: () => AnyNode;
  readonly propose: () => Promise<unknown>;
}

export type Misbehaviour = (tools: Tools) => Method | object;

/**
 * `right`: every call succeeds, every state is right, and nothing is reported.
 * `told`: an error, a warning or a listed problem matches.
 * `unnoticed`: the node can't tell. The method's doc comment matches, and the shipped suite fails if there is one.
 */
export type Outcome = "right" | { readonly told: RegExp } | { readonly unnoticed: RegExp };

export interface Row {
  readonly part: Part;
  readonly method: string;
  readonly how: string;
  readonly misbehaviour: Misbehaviour;
  readonly outcome: Outcome;
  /** The method is proper before this stage. Default: the first. */
  readonly from?: Stage;
  /** True if the outcome takes too long for real time. */
  readonly takesLong?: boolean;
  /** True if all members have the method, and not only one. */
  readonly isEverywhere?: boolean;
  /** Replaces `outcome`, in the one case in which the ways to open a node don't agree. */
  readonly withSessions?: Outcome;
  /** True if only `withSessions` calls the method. */
  readonly needsSessions?: boolean;
}

type Details = Omit<Row, "part" | "method" | "how" | "misbehaviour" | "outcome">;
export type Cases = Record<string, readonly [Misbehaviour, Outcome, Details?]>;

export function rowsOf(part: Part, methods: Record<string, Cases>): Row[] {
  return Object.entries(methods).flatMap(([method, cases]) =>
    Object.entries(cases).map(([how, [misbehaviour, outcome, details]]) => ({
      ...{ part, method, how, misbehaviour, outcome },
      ...details,
    })),
  );
}

export const told = (pattern: RegExp): Outcome => ({ told: pattern });
export const unnoticed = (docComment: RegExp): Outcome => ({ unnoticed: docComment });

/** The user gets the very error that the method has thrown, whose stack names the method. */
export const OWN_ERROR = told(/the part's own error/);
export const LONG = { takesLong: true } as const;

export const NEVER = new Promise<never>(() => undefined);

export const slow: Misbehaviour =
  ({ proper, sleep }) =>
  (...values: unknown[]) =>
    sleep(30).then(() => proper(...values));

/** The caller doesn't get the promise of the work. */
export const detached: Misbehaviour =
  ({ proper, sleep }) =>
  async (...values: unknown[]) =>
    void sleep(30).then(() => proper(...values));

export const neverSettles: Misbehaviour = () => () => NEVER;

export const throws: Misbehaviour = () => () => {
  throw new Error("the part's own error");
};

export const rejects: Misbehaviour = () => () => Promise.reject(new Error("the part's own error"));

export const readsItsNode: Misbehaviour =
  ({ proper, node }) =>
  async (...values: unknown[]) => {
    await node().read(null);
    return proper(...values);
  };

export const proposesToItsNode: Misbehaviour =
  ({ proper, propose }) =>
  async (...values: unknown[]) => {
    await propose();
    return proper(...values);
  };

export const stopsItsNode: Misbehaviour =
  ({ proper, node }) =>
  async (...values: unknown[]) => {
    await node().stop();
    return proper(...values);
  };

/** The cases of a method that returns a promise. `name` is how a problem calls it. */
export function asynchronous(name: string, details: Details = {}): Cases {
  return {
    "is slow": [slow, "right", details],
    throws: [throws, OWN_ERROR, details],
    rejects: [rejects, OWN_ERROR, details],
    "never settles": [neverSettles, stalled(name), { ...details, ...LONG }],
  };
}

export function stalled(name: string): Outcome {
  return told(new RegExp(`callStalled: .*\`${name}\``));
}

/** Yields each chunk in one buffer, which the next chunk overwrites. */
export async function* inOneBuffer(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const buffer = new Uint8Array(100);
  for await (const chunk of chunks)
    for (let at = 0; at < chunk.length; at += buffer.length) {
      const piece = chunk.subarray(at, at + buffer.length);
      buffer.set(piece);
      yield buffer.subarray(0, piece.length);
    }
}

/** Leaves out the last bytes of a stream. */
export async function* endingEarly(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const all = [];
  for await (const chunk of chunks) all.push(chunk);
  yield Buffer.concat(all).subarray(0, -512);
}

export async function* endingNever(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  yield* chunks;
  await NEVER;
}
