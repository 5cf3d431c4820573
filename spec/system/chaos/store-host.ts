import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { defer, retry, take, throwError, timer } from "rxjs";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import {
  describeEvent,
  type Job,
  ofType,
  onSchedule,
  openReplicated,
  ProposalIndeterminateError,
  type RaftEvent,
  type RaftNode,
  type ReplicatedStore,
  StorageError,
  whileLeader,
} from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { ANSWERS_WITHIN_MS, BURST_ERRORS, type BurstOutcome, isLagging } from "./overloads.js";
import type { Excuse } from "./hand-overs.js";
import { machineTime } from "./machine-time.js";
import {
  type Drawn,
  type JobRecord,
  NO_TICKETS,
  type TicketAction,
  type Tickets,
  ticketsAfter,
} from "./store-checks.js";

/** Where the store of a process is. Every other option of its node has its default, except for `reporter`. */
export interface StoreOptions {
  readonly id: string;
  /** Null for a node that waits until the cluster adds it. */
  readonly peers: Readonly<Record<string, string>> | null;
  readonly listen: string;
  readonly dataDir: string;
  /** Serves the store to the remote stores. */
  readonly httpPort: number;
}

export type StoreOrder =
  /** Draws the next ticket. */
  | { readonly type: "draw"; readonly drawer: string }
  /** Dispatches so many actions at once. */
  | { readonly type: "burst"; readonly calls: number }
  /** Makes these nodes the voters unless they are, then reads the state. */
  | { readonly type: "settle"; readonly members: Readonly<Record<string, string>> };

export type StoreAnswer =
  | ({ readonly type: "drawn" } & Drawn)
  | { readonly type: "settled"; readonly state: Tickets }
  | ({ readonly type: "burst" } & BurstOutcome)
  | Failure;

/** `unknown`: the action may have taken effect. */
export interface Failure {
  readonly type: "refused" | "unknown";
  readonly why: string;
}

export interface StoreListener {
  onRecord(record: JobRecord): void;
  onEvent(event: RaftEvent): void;
  /** The member has lagged at the end of this short time. */
  onLag(lag: Excuse): void;
  onJobError(error: unknown): void;
  onFailed(error: unknown): void;
}

const WRITE_EVERY_MS = 50;
const RETRY_MS = 250;
const LAG_CHECK_MS = 250;
/** Short enough that faults often meet a running slot, long enough that most slots finish. */
const SLOT_MS = 300;
const CLUES = ["EventLoopStalled", "StorageStalled", "NodeUnfit", "LeadershipLost", "ElectionStarted"] as const;
const MAX_CLUES = 20;

/** A store that hands out tickets, with timers, a job, a schedule and a `storeHandler`, as an application would run it. */
export class StoreHost {
  readonly #store: ReplicatedStore<Tickets, TicketAction, Drawn>;
  readonly #jobs: readonly Job[];
  #laggedAt = -Infinity;

  static async open({ peers, httpPort, ...node }: StoreOptions, listener: StoreListener): Promise<StoreHost> {
    const store = await openReplicated<Tickets, TicketAction, Drawn>({
      node: { ...node, ...(peers === null ? {} : { peers }), reporter: (event) => listener.onEvent(event) },
      initial: NO_TICKETS,
      reducer: ticketsAfter,
      context: true,
      queries: { count: ({ state }: { state: Tickets }, tag: number) => ({ tag, count: state.count }) },
      result: ({ count, draws }, drawer) => ({ ticket: count, own: draws[drawer ?? ""] ?? 0 }),
    });
    const handler = storeHandler(store, { authorize: () => "write", onError: (error) => listener.onFailed(error) });
    await once(createServer(handler).listen(httpPort, "127.0.0.1"), "listening");
    return new StoreHost(store, listener);
  }

  private constructor(store: ReplicatedStore<Tickets, TicketAction, Drawn>, listener: StoreListener) {
    const { node } = store;
    const origin = (): Pick<JobRecord, "at" | "node"> => ({ at: machineTime(), node: node.id });
    const options = { onError: (error: unknown) => listener.onJobError(error) };
    const job = whileLeader(
      store,
      async ({ fencingToken: token, signal }) => {
        for (let isFirst = true; !signal.aborted; isFirst = false) {
          listener.onRecord({ ...origin(), type: isFirst ? "jobStarted" : "jobWrote", token });
          await sleep(WRITE_EVERY_MS);
        }
      },
      options,
    );
    const schedule = onSchedule(
      store,
      "* * * * * *",
      async ({ fencingToken: token, slot, attempt, signal }) => {
        listener.onRecord({ ...origin(), type: "slotStarted", token, slot: slot.getTime(), attempt });
        await sleep(SLOT_MS, undefined, { signal });
      },
      options,
    );
    // A snapshot from the leader may replace the entries that come next.
    defer(() => node.committed({ from: node.metrics.value.applied.index + 1 }))
      .pipe(retry({ delay: (error) => (isCompacted(error, store) ? timer(100) : throwError(() => error as Error)) }))
      .subscribe({
        next: ({ command }) => {
          if (command.type === "finishSlot")
            listener.onRecord({ ...origin(), type: "slotFinished", slot: command.slot });
        },
        error: (error: unknown) => listener.onFailed(error),
      });
    let checkedAt = machineTime();
    setInterval(() => {
      const [from, until] = [checkedAt, (checkedAt = machineTime())];
      if (!isLagging(store.metrics.value)) return;
      this.#laggedAt = until;
      listener.onLag({ from, until });
    }, LAG_CHECK_MS).unref();
    this.#store = store;
    this.#jobs = [job, schedule];
  }

  /** Never rejects. */
  async handle(order: StoreOrder): Promise<StoreAnswer> {
    try {
      if (order.type === "draw") return { type: "drawn", ...(await this.#store.dispatch(order.drawer)).value };
      if (order.type === "burst") return await this.#burst(order.calls);
      await adoptMembers(this.#store.node, order.members);
      return { type: "settled", state: await this.#store.read() };
    } catch (error) {
      return failureOf(error);
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.#jobs.map((job) => job.stop()));
    await this.#store.stop();
  }

  async #burst(calls: number): Promise<StoreAnswer> {
    const store = this.#store;
    const clues: string[] = [];
    const watching = store.node.events.pipe(ofType(...CLUES), take(MAX_CLUES)).subscribe({
      next: (event) => clues.push(describeEvent(event)),
      error: (error: unknown) => clues.push(shortMessageOf(error)),
    });
    const before = await this.#term();
    const begunAt = machineTime();
    const outcomes = await Promise.allSettled(Array.from({ length: calls }, () => store.dispatch(null)));
    const failures = outcomes.flatMap((each) => (each.status === "rejected" ? (each.reason as Error).name : []));
    const endedAt = machineTime();
    const { term, nextError } = await this.#answerAgain();
    watching.unsubscribe();
    const hasLagged = this.#laggedAt > begunAt;
    const done = calls - failures.length;
    return {
      type: "burst",
      done,
      failures: [...new Set(failures)],
      terms: [before, term],
      clues,
      endedAt,
      hasLagged,
      nextError,
    };
  }

  /** Repeats a write and a read until both are answered. @throws if that takes too long. */
  async #answerAgain(): Promise<{ readonly term: number; readonly nextError: string | null }> {
    const giveUpAt = machineTime() + ANSWERS_WITHIN_MS;
    let nextError: string | null = null;
    for (;;) {
      try {
        await this.#store.dispatch(null);
        const term = await this.#term();
        if (machineTime() <= giveUpAt) return { term, nextError };
      } catch (error) {
        if (!BURST_ERRORS.includes((error as Error).name)) throw error;
        nextError ??= shortMessageOf(error);
      }
      if (machineTime() > giveUpAt) throw new Error(`it has not answered within ${ANSWERS_WITHIN_MS} ms: ${nextError}`);
      await sleep(RETRY_MS);
    }
  }

  /** The read waits for an election that is under way. */
  async #term(): Promise<number> {
    await this.#store.read();
    return this.#store.node.metrics.value.term;
  }
}

/** Makes these nodes the voters unless they are. */
export async function adoptMembers(
  node: Pick<RaftNode<unknown, unknown>, "metrics" | "changeMembership">,
  members: Readonly<Record<string, string>>,
): Promise<void> {
  const voters = Object.keys(members).sort();
  const { committed } = node.metrics.value.membership;
  const current = [...committed.voters, ...committed.votersOutgoing].sort();
  if (String(current) !== String(voters)) await node.changeMembership({ voters, nodes: members });
}

export function failureOf(error: unknown): Failure {
  return { type: error instanceof ProposalIndeterminateError ? "unknown" : "refused", why: shortMessageOf(error) };
}

function isCompacted(error: unknown, { metrics }: Pick<ReplicatedStore<unknown, never>, "metrics">): boolean {
  return error instanceof StorageError && metrics.value.runningState === "running";
}
