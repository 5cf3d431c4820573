/** The same application as a reducer and as a database, and a receiver for its pipe. */
import { type PipeOptions, type PipedTransition, pipeTransitions, type ReducerContext } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import type { ReplicatedStore } from "../../../lib/store/store.js";
import { openTestDatabases, openTestStores, type TestStores } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";

export type Action = readonly ["add" | "refuse" | "later" | "bequeath", string];
export type Value = PipedTransition<Action, unknown, boolean>;
export type Kind = "reducer" | "database";
export type Member = ReplicatedStore<unknown, Action>;
export type Cluster = TestStores<unknown, Action>;

/** `later` sets a timer for each letter, all for the same time. */
function act({ now, at, whenGone }: Pick<ReducerContext<Action>, "now" | "at" | "whenGone">, [name, text]: Action) {
  if (name === "refuse") throw new Error(text);
  if (name === "later") for (const letter of text) at(letter, now + 5_000, ["add", letter]);
  if (name === "bequeath") whenGone(text, ["add", text]);
}

export const REDUCER = {
  context: true,
  initial: 0,
  reducer: (count: number, action: Action, context: ReducerContext<Action>) => (act(context, action), count + 1),
} as const;

const transactionOf = (name: Action[0]) => (context: TransactionContext, text: string) => {
  act(context, [name, text]);
  context.sql`UPDATE counts SET count = count + 1`;
  return text.length;
};

export const DATABASE = {
  migrations: ["CREATE TABLE counts (count INTEGER); INSERT INTO counts VALUES (0)"],
  transactions: {
    add: transactionOf("add"),
    refuse: transactionOf("refuse"),
    later: transactionOf("later"),
    bequeath: transactionOf("bequeath"),
  },
};

/** `itShared` is for a behaviour whose code both kinds share. The gate runs it only with a reducer. */
export function describeKinds(name: string, defineTests: (kind: Kind, itShared: jest.It) => void) {
  describe(`${name} of a reducer`, () => defineTests("reducer", it));
  describe(`${name} of a database`, () => defineTests("database", long(it)));
}

/** The store has had one action, so a database has had its migration. */
export async function openCluster(kind: Kind, options: object = {}) {
  const opening =
    kind === "reducer" ? openTestStores({ ...REDUCER, ...options }) : openTestDatabases({ ...DATABASE, ...options });
  const cluster = (await opening) as unknown as Cluster;
  await add(await cluster.leader(), "before the pipe");
  return cluster;
}

export async function add(member: Member, ...texts: string[]) {
  for (const text of texts) await member.dispatch(["add", text]);
}

export function numbers(count: number, width = 0) {
  return Array.from({ length: count }, (_, at) => String(at).padStart(width));
}

/** Stands for another service. It keeps what it has accepted, with all repeats. */
export class Receiver {
  readonly values: Value[] = [];
  /** The member of each call. */
  readonly callers: string[] = [];
  readonly errors: unknown[] = [];
  isDown = (_member: string) => false;
  afterAccepting = (_member: string): unknown => undefined;

  constructor(private readonly name = "hook") {}

  pipe(member: Member, options: PipeOptions = {}) {
    const consume = async (batch: readonly Value[]) => {
      this.callers.push(member.node.id);
      if (this.isDown(member.node.id)) throw new Error("the receiver is down");
      this.values.push(...batch);
      await this.afterAccepting(member.node.id);
    };
    return pipeTransitions(member, this.name, consume, { onError: (error) => this.errors.push(error), ...options });
  }

  async pipeAll({ members }: { readonly members: readonly Member[] }, options?: PipeOptions) {
    const pipes = members.map((member) => this.pipe(member, options));
    await Promise.all(pipes.map(({ started }) => started));
    return pipes;
  }

  get all() {
    return this.values.map(textOf);
  }

  /** Without the values whose id it has had before. */
  get distinct() {
    return [...new Map(this.values.map((value) => [value.id, textOf(value)])).values()];
  }
}

function textOf({ action, reason, origin }: Value) {
  return action?.[1] ?? `(${reason ?? origin})`;
}
