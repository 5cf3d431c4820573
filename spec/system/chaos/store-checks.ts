import type { ReducerContext } from "../../../lib/index.js";
import { CountHistory } from "./count-history.js";

/** The state of the store: how many tickets were drawn in all, and by each drawer. Each ticket sets a timer. */
export interface Tickets {
  readonly count: number;
  readonly draws: Readonly<Record<string, number>>;
  /** By ticket: when its timer is due. */
  readonly waiting: Readonly<Record<number, number>>;
  /** What the first of the timers that fired twice or early have done. */
  readonly misfires: readonly string[];
}

/** The name of a drawer, the ticket whose timer fires, or null, which changes nothing. */
export type TicketAction = string | number | null;

export const NO_TICKETS: Tickets = { count: 0, draws: {}, waiting: {}, misfires: [] };
/** Many timers outlast a fault, and many fire during one. */
const MAX_TIMER_MS = 5_000;

export function ticketsAfter(
  state: Tickets,
  action: TicketAction,
  { now, random, at }: ReducerContext<TicketAction>,
): Tickets {
  if (action === null) return state;
  if (typeof action === "number") {
    const { [action]: dueAt, ...waiting } = state.waiting;
    if (dueAt !== undefined && dueAt <= now) return { ...state, waiting };
    const misfire = `the timer of ticket ${action} fired ${dueAt === undefined ? "twice" : `${dueAt - now} ms early`}`;
    return { ...state, waiting, misfires: [...state.misfires, misfire].slice(0, 10) };
  }
  const [count, dueAt] = [state.count + 1, now + Math.floor(MAX_TIMER_MS * random())];
  at(`ticket ${count}`, dueAt, count);
  const draws = { ...state.draws, [action]: (state.draws[action] ?? 0) + 1 };
  return { ...state, count, draws, waiting: { ...state.waiting, [count]: dueAt } };
}

/** @param states the state of each node, once all timers have had their time. */
export function timerProblems(states: ReadonlyMap<string, Tickets>): string[] {
  return [...states].flatMap(([node, { waiting, misfires }]) =>
    [
      ...misfires,
      ...Object.keys(waiting)
        .slice(0, 10)
        .map((ticket) => `the timer of ticket ${ticket} is lost`),
    ].map((problem) => `on node ${node}, ${problem}`),
  );
}

/** The result of a draw: the number of the ticket, and how many tickets the drawer has with it. */
export interface Drawn {
  readonly ticket: number;
  readonly own: number;
}

/** What a job or schedule has done. `at` is the `machineTime`. */
export type JobRecord = { readonly at: number; readonly node: string } & (
  | { readonly type: "jobStarted" | "jobWrote"; readonly token: number }
  | { readonly type: "slotStarted"; readonly token: number; readonly slot: number; readonly attempt: number }
  /** The node has applied the entry that records the end of the slot. */
  | { readonly type: "slotFinished"; readonly slot: number }
);

/**
 * Checks that each dispatch takes effect exactly once, and gets its own result. A drawer makes one draw at a time, and
 * none after a draw with an unknown outcome.
 */
export class TicketLedger {
  readonly history = new CountHistory();
  readonly #tickets = new Set<number>();
  readonly #last = new Map<string, Drawn>();
  readonly #unsure = new Set<string>();
  readonly #problems: string[] = [];

  get count(): number {
    return this.#tickets.size;
  }

  noteDrawn(drawer: string, { ticket, own }: Drawn): void {
    const last = this.#last.get(drawer) ?? { ticket: 0, own: 0 };
    if (this.#tickets.has(ticket)) this.#problems.push(`ticket ${ticket} was handed out twice`);
    if (ticket <= last.ticket) this.#problems.push(`${drawer} drew ticket ${ticket} after ticket ${last.ticket}`);
    if (own !== last.own + 1) this.#problems.push(`draw ${last.own + 1} of ${drawer} was counted as draw ${own}`);
    this.#tickets.add(ticket);
    this.#last.set(drawer, { ticket, own });
  }

  noteUnknown(drawer: string): void {
    this.#unsure.add(drawer);
  }

  /** @param states the final state of each node. */
  problems(states: ReadonlyMap<string, Pick<Tickets, "draws">>): string[] {
    const problems = [...this.#problems];
    for (const [node, { draws }] of states) {
      for (const drawer of new Set([...this.#last.keys(), ...Object.keys(draws)])) {
        const [answered, found] = [this.#last.get(drawer)?.own ?? 0, draws[drawer] ?? 0];
        if (found !== answered && !(found === answered + 1 && this.#unsure.has(drawer)))
          problems.push(`${drawer} got ${answered} tickets, but node ${node} has counted ${found}`);
      }
    }
    return problems;
  }
}

/**
 * A paused process may be about to write when it stops, and its next write may be due before the timer of its lease. The
 * fence is there for these writes. A job that goes on beyond them has missed the end of its lease.
 */
const MAX_FENCED_WRITES = 2;

/**
 * Replays the records in the order of their times, as a resource that all nodes share would have seen them. The
 * resource refuses a token that is smaller than the greatest so far. Returns the problems, in sentences.
 */
export function jobProblems(records: readonly JobRecord[]): string[] {
  const inOrder = [...records].sort((one, other) => one.at - other.at);
  return [...fenceProblems(inOrder), ...slotProblems(inOrder)];
}

function* fenceProblems(records: readonly JobRecord[]): Generator<string> {
  const tokens = new Map<number, { readonly node: string; fenced: number }>();
  let greatest = 0;
  for (const record of records) {
    if (record.type === "slotFinished") continue;
    const { type, token, node } = record;
    const owner = tokens.get(token) ?? { node, fenced: 0 };
    tokens.set(token, owner);
    if (owner.node !== node) yield `nodes ${owner.node} and ${node} both had the fencing token ${token}`;
    greatest = Math.max(greatest, token);
    if (token === greatest) continue;
    if (type !== "jobWrote") yield `node ${node} started work with the fencing token ${token} after token ${greatest}`;
    else if (++owner.fenced === MAX_FENCED_WRITES + 1)
      yield `the job of node ${node} went on with the fencing token ${token} after token ${greatest}`;
  }
}

function* slotProblems(records: readonly JobRecord[]): Generator<string> {
  const attempts = new Set<string>();
  let [finished, newest] = [0, 0];
  for (const record of records) {
    if (record.type === "slotFinished") finished = Math.max(finished, record.slot);
    if (record.type !== "slotStarted") continue;
    const attempt = `attempt ${record.attempt} at the slot ${new Date(record.slot).toISOString()}`;
    if (record.slot <= finished || record.slot < newest)
      yield `node ${record.node} started ${attempt}, which was finished`;
    else if (attempts.has(attempt)) yield `${attempt} started twice, the second time on node ${record.node}`;
    attempts.add(attempt);
    newest = Math.max(newest, record.slot);
  }
}
