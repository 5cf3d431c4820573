/** The process of a remote store. It contends for locks and draws tickets over HTTP, and records what it sees. */
import { setTimeout as sleep } from "node:timers/promises";
import { pairwise } from "rxjs";
import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import {
  connect,
  type DispatchOptions,
  type Lock,
  LockLostError,
  OverloadedError,
  ProposalIndeterminateError,
  type RemoteStore,
  TimeoutError,
  whileHolding,
} from "../../../lib/remote/client/index.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { machineTime } from "./machine-time.js";
import { recorder } from "./remote-records.js";
import type { Drawn, Tickets } from "./store-checks.js";

/** JSON in the first argument of the process. */
export interface RemoteOptions {
  /** Each run of a process has a name of its own. */
  readonly name: string;
  readonly urls: readonly string[];
  readonly seed: number;
  readonly recordFile: string;
  readonly hasState: boolean;
  /** The first lock is that of a job. The others are taken with `lock` and `tryLock`. */
  readonly locks: readonly [LockPlan, ...LockPlan[]];
}

/** A process that clings releases no lock, so that a fault lasts long enough to take the lock from it. */
export interface RemoteOrder {
  readonly isClinging: boolean;
}

export interface LockPlan {
  readonly name: string;
  readonly ttlMs: number;
}

type TicketStore = RemoteStore<Tickets, string, Drawn>;

const LOOK_EVERY_MS = 10;
const BRIEF_MS = [20, 200] as const;
/** This share of the holders keep their lock for up to two TTLs, so that they depend on its renewals. */
const LONG_CHANCE = 0.1;
const DRAW_PAUSE_MS = [100, 600] as const;

const QUERY_PAUSE_MS = [50, 400] as const;
/** Some queries are made together, and others while the read of the earlier ones is under way. */
const QUERY_DELAYS_MS = [0, 0, 0, 2, 10, 10];

const options = JSON.parse(process.argv[2] ?? "") as RemoteOptions;
const record = recorder(options.recordFile);
const dice = new Dice(options.seed, options.name);
const stopping = new AbortController();
const { signal } = stopping;
let drawers = 0;
let isClinging = false;

async function main(): Promise<void> {
  process.once("SIGTERM", () => stopping.abort());
  process.once("disconnect", () => stopping.abort());
  process.on("message", (order: RemoteOrder) => (isClinging = order.isClinging));
  process.send?.({ type: "ready" });
  const { urls, name, hasState, locks } = options;
  let store: TicketStore | null = null;
  while (store === null && !signal.aborted)
    store = await connect<Tickets, string, Drawn>(urls, { name, state: hasState, signal }).catch(judgeError);
  if (store === null) return;
  if (hasState) followState(store);
  const [ofJob, ...others] = locks;
  runJob(store, ofJob);
  await Promise.all([takeLocks(store, others), drawTickets(store), runQueries(store)]);
  await store.stop();
}

function followState(store: TicketStore): void {
  store.state.pipe(pairwise()).subscribe({
    next: ([before, { count }]) => {
      if (count < before.count) complain(`its state went back from ticket ${before.count} to ${count}`);
    },
    error: judgeError,
  });
}

function runJob(store: TicketStore, { name, ttlMs }: LockPlan): void {
  let askedAt = machineTime();
  const job = ({ lock }: { readonly lock: Lock }): Promise<void> =>
    hold(lock, ttlMs, askedAt).finally(() => (askedAt = machineTime()));
  whileHolding(store, name, job, { ttlMs, onError: judgeError });
}

async function takeLocks(store: TicketStore, plans: readonly LockPlan[]): Promise<void> {
  const drawer = new Drawer(store);
  while (!signal.aborted) {
    const { name, ttlMs } = dice.pick(plans);
    // Some callers give up early, so that withdrawals race with grants.
    const limit = dice.chance(0.2) ? { timeoutMs: dice.whole(10, 1000) } : {};
    const method = dice.chance(0.1) ? "tryLock" : "lock";
    const askedAt = machineTime();
    const lock = await store[method](name, { ttlMs, signal, ...limit }).catch(judgeError);
    // The draw doesn't wait for the holder, so it may reach the cluster after the lock has passed on.
    if (lock !== null)
      await Promise.all([hold(lock, ttlMs, askedAt), sleep(dice.between(BRIEF_MS)).then(() => drawer.draw({ lock }))]);
  }
}

/** Looks at `held` again and again for a while, then releases the lock. */
async function hold(lock: Lock, ttlMs: number, askedAt: number): Promise<void> {
  const endAt = machineTime() + dice.between(dice.chance(LONG_CHANCE) ? [0, 2 * ttlMs] : BRIEF_MS);
  while (look(lock, askedAt) && (isClinging || machineTime() < endAt) && !signal.aborted) await sleep(LOOK_EVERY_MS);
  if (!lock.held && !signal.aborted) record({ type: "lost" });
  await lock.release();
}

function look(lock: Lock, askedAt: number): boolean {
  const [before, isHeld, after] = [machineTime(), lock.held, machineTime()];
  const { name, fencingToken: token } = lock;
  if (isHeld) record({ type: "held", client: options.name, lock: name, token, askedAt, before, after });
  return isHeld;
}

async function drawTickets(store: TicketStore): Promise<void> {
  const drawer = new Drawer(store);
  for (let draws = 0; !signal.aborted; draws += 1) {
    await drawer.draw(dice.chance(0.3) ? { key: `${options.name} ${draws}` } : {});
    await pause(dice.between(DRAW_PAUSE_MS), systemClock, signal);
  }
}

async function runQueries(store: TicketStore): Promise<void> {
  const ask = async (delayMs: number, tag: number): Promise<void> => {
    if (delayMs > 0) await sleep(delayMs);
    const before = machineTime();
    const query = store.query("count", tag, { signal }) as Promise<{ tag: number; count: number }>;
    const answer = await query.catch((error: unknown) => judgeCall(before, error));
    if (answer === null) return;
    record({ type: "queried", before, after: machineTime(), count: answer.count });
    if (answer.tag !== tag) complain(`query ${tag} got the answer of query ${answer.tag}`);
  };
  while (!signal.aborted) {
    await Promise.all(QUERY_DELAYS_MS.map((delayMs, tag) => ask(delayMs, tag)));
    await pause(dice.between(QUERY_PAUSE_MS), systemClock, signal);
  }
}

/** Makes one draw at a time. Takes a new name after an unknown outcome, as the `TicketLedger` demands. */
class Drawer {
  #name = newDrawer();

  constructor(private readonly store: TicketStore) {}

  async draw(conditions: Pick<DispatchOptions, "key" | "lock">): Promise<void> {
    const { key, lock } = conditions;
    const [drawer, at] = [this.#name, machineTime()];
    const dispatch = async (): Promise<Drawn> => (await this.store.dispatch(drawer, { ...conditions, signal })).value;
    try {
      // Whatever has become of the first call with a key, both calls together must draw one ticket.
      if (key !== undefined) await dispatch().catch((error: unknown) => judgeCall(at, error));
      const under = lock && { under: { lock: lock.name, token: lock.fencingToken } };
      record({ type: "drawn", drawer, at, ...under, ...(await dispatch()), answeredAt: machineTime() });
    } catch (error) {
      judgeCall(at, error);
      if (key !== undefined || error instanceof ProposalIndeterminateError) this.#name = newDrawer();
    }
  }
}

function newDrawer(): string {
  const drawer = `${options.name}.${++drawers}`;
  record({ type: "drawer", drawer });
  return drawer;
}

/** Only the run knows whether an overload excuses the refusal of a write or a query. */
function judgeCall(calledAt: number, error: unknown): null {
  if (!(error instanceof OverloadedError)) return judgeError(error);
  const sentence = `the remote store ${options.name}: a call failed with ${String(error)}`;
  record({ type: "refused", from: calledAt, until: machineTime(), sentence });
  return null;
}

/** Faults excuse only these errors. */
function judgeError(error: unknown): null {
  const isExcused = [TimeoutError, ProposalIndeterminateError, LockLostError].some((kind) => error instanceof kind);
  if (!isExcused && error !== signal.reason) complain(`a call failed with ${String(error)}`);
  return null;
}

function complain(sentence: string): void {
  record({ type: "problem", sentence: `the remote store ${options.name}: ${sentence}` });
}

await main();
process.exit(0);
