// A member whose writes block its thread. Unless they use the processor for that, the capacity is the same everywhere.
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { openRaftNode, openReplicated, type ReducerContext, type StateMachine, waitFor } from "rxraft";
import { storeHandler } from "rxraft/ops";
import { openDatabase } from "rxraft/sqlite";
import { obey } from "../orders.js";
import { type Call, timed, writerOrders } from "./overload-calls.js";

export type OverloadOrders = typeof ORDERS;
export type Kind = "a plain node" | "a reducer" | "SQLite";

export interface OverloadSettings {
  readonly kind: Kind;
  readonly costMs: number;
  readonly usesProcessor: boolean;
  readonly node: { id: string; peers: Record<string, string>; dataDir: string; maxPendingProposals?: number };
  readonly httpPort: number;
}

type Action = ["sell", string] | ["remind" | "fire", number];

const { kind, costMs, usesProcessor, node: options, httpPort } = JSON.parse(process.argv[2] ?? "") as OverloadSettings;
const cell = new Int32Array(new SharedArrayBuffer(4));
/** Every write whose code has run here, also in a trial. */
const runs = new Set<string>();
/** How late each timer has fired, by its time. */
const timers = new Map<number, number>();
const seen = { reads: [] as Call[], lockLosses: [] as number[], problems: new Set<string>() };
/** How often clients have asked this member to take a write. */
let attempts = 0;

function sell(id: string): void {
  runs.add(id);
  if (!usesProcessor) return void Atomics.wait(cell, 0, 0, costMs);
  for (const end = performance.now() + costMs; performance.now() < end;) Atomics.add(cell, 0, 1);
}

function fire(dueTime: number): void {
  if (!timers.has(dueTime)) timers.set(dueTime, Date.now() - dueTime);
}

function reducer(count: number, [type, value]: Action, { at }: ReducerContext<Action>): number {
  if (type === "sell") sell(value);
  else if (type === "remind") at(`${value}`, value, ["fire", value]);
  else fire(value);
  return count + 1;
}

const stateMachine: StateMachine<string, void, undefined, null> = {
  apply: (batch) => batch.map(({ command }) => sell(command)),
  query: () => null,
  snapshot: () => new Blob([]).stream(),
  restore: () => Promise.resolve(),
  reset: () => undefined,
};

function openStore() {
  if (kind === "a reducer") return openReplicated({ node: options, initial: 0, context: true, reducer });
  return openDatabase({
    node: options,
    migrations: ["CREATE TABLE sales (id TEXT)"],
    transactions: {
      sell: ({ sql }, id: string) => void (sell(id), sql`INSERT INTO sales VALUES (${id})`),
      remind: ({ at }, time: number) => at(`${time}`, time, ["fire", time]),
      fire: (_, time: number) => fire(time),
    },
  }) as unknown as Promise<Awaited<ReturnType<typeof openReplicated<number, Action>>>>;
}

const store = kind === "a plain node" ? null : await openStore();
const node = store?.node ?? (await openRaftNode({ ...options, stateMachine }));
await waitFor(node, ({ leaderId }) => leaderId !== null, { timeoutMs: 60_000 });
node.metrics.subscribe(({ problems }) => problems.forEach(({ code }) => seen.problems.add(code)));
if (store !== null) {
  const authorize = ({ headers }: { headers: { authorization?: string | undefined } }) => ({
    user: headers.authorization ?? "",
    allow: () => (attempts += 1) > 0,
  });
  createServer(storeHandler(store, { authorize })).listen(httpPort, "127.0.0.1");
}

async function keepReading(): Promise<never> {
  for (;;) {
    void timed("", () => node.read(undefined)).then((call) => seen.reads.push(call));
    await sleep(250);
  }
}

async function keepLock(): Promise<void> {
  while (store !== null) {
    const lock = await store.lock(options.id, { timeoutMs: 600_000 });
    if (lock.held) await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    seen.lockLosses.push(Date.now());
  }
}

const ORDERS = {
  ...writerOrders(options.id, (id) => store?.dispatch(["sell", id]) ?? node.propose(id as never)),
  leads: () => node.metrics.value.leadership?.established === true,
  watch: () => void Promise.all([keepReading(), keepLock()]),
  async remind({ times }: { times: readonly number[] }) {
    for (const time of times) await store?.dispatch(["remind", time]);
  },
  seen: () => ({ ...seen, problems: [...seen.problems], timers: [...timers], runs: [...runs], attempts }),
};

await obey(ORDERS);
