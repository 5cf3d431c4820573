/** Follows each problem over time, and decides when it fires and when it is over. */
import type { Problem } from "../../core/problem.js";

/** A member with one of these problems can't report its other problems. */
export const SILENCING = ["memberUnreachable", "memberHung", "nodeFailed"];
/** A gap undoes this share of its length. So a problem that has not fired is forgotten after twice `fireAfterMs`. */
const GAP_WEIGHT = 0.5;
/** A problem that keeps returning fires after this many times `fireAfterMs`. A quick supervisor leaves only short outages. */
const RETURNING_FACTOR = 10;
/** A problem that returns after longer gaps fires in this round. A release and its rollback are two rounds. */
export const LOOP_ROUNDS = 5;

/** The time from the beginning of a problem until it is resolved or forgotten. */
export interface Episode {
  problem: Problem;
  presence: "listed" | "gone" | "unknown";
  stage: "pending" | "firing" | "over";
  /** How often the problem has begun after a long gap. The next episode goes on counting, so that a slow loop adds up. */
  rounds: number;
  /** When the first of these rounds began. */
  loopAt: number;
  /** How often it has begun after any gap. */
  beginnings: number;
  readonly firstAt: number;
  lastAt: number;
  listedMs: number;
  goneMs: number;
}

export const keyOf = ({ code, subject }: Problem): string => `${code} ${subject}`;

export class Episodes {
  /** The time until an episode changes its stage, if the list stays as it is. */
  nextMs = Infinity;
  /** The latest episode of each recent problem. */
  readonly latest = new Map<string, Episode>();
  private updatedAt = 0;

  constructor(
    private readonly fireAfterMs: number,
    private readonly resolveAfterMs: number,
  ) {}

  /** Returns the episodes that have fired or were resolved. Unless `isComplete`, a problem may exist without being listed. */
  update(problems: readonly Problem[], isComplete: boolean, now: number): Episode[] {
    const elapsedMs = Math.max(0, now - this.updatedAt); // the wall clock may go back
    const listed = new Map(problems.map((problem) => [keyOf(problem), problem]));
    const silent = problems.filter(({ code }) => SILENCING.includes(code)).map(({ subject }) => subject);
    for (const [key, each] of this.latest) {
      if (each.presence === "listed") each.lastAt = now;
      if (this.msUntilForgotten(each, now) <= 0) each.stage = "over";
      if (each.stage === "over" && now - each.lastAt > RETURNING_FACTOR * this.fireAfterMs) this.latest.delete(key);
    }
    for (const [key, problem] of listed) if (this.latest.get(key)?.presence !== "listed") this.begin(problem, now);

    const current = [...this.latest.values()].filter(({ stage }) => stage !== "over");
    for (const each of current) {
      const problem = listed.get(keyOf(each.problem));
      each.listedMs = Math.max(0, each.listedMs + (each.presence === "listed" ? 1 : -GAP_WEIGHT) * elapsedMs);
      each.goneMs = each.presence === "gone" ? each.goneMs + elapsedMs : 0;
      each.problem = problem ?? each.problem;
      if (problem !== undefined) each.presence = "listed";
      else each.presence = isComplete && !silent.includes(each.problem.subject) ? "gone" : "unknown";
    }
    const due = current.filter((each) => this.msUntilAlert(each, now) <= 0);
    for (const each of due) each.stage = each.stage === "pending" ? "firing" : "over";
    const waits = current.flatMap((each) => [this.msUntilAlert(each, now), this.msUntilForgotten(each, now)]);
    [this.updatedAt, this.nextMs] = [now, Math.ceil(Math.min(...waits))];
    return due;
  }

  private begin(problem: Problem, now: number): void {
    const known = this.latest.get(keyOf(problem));
    const gapMs = now - (known?.lastAt ?? -Infinity);
    // Each step of each release has `leaderUnknown`.
    const before = gapMs > RETURNING_FACTOR * this.fireAfterMs || problem.code === "leaderUnknown" ? undefined : known;
    const rounds = before === undefined ? 1 : before.rounds + Number(gapMs * GAP_WEIGHT >= this.fireAfterMs);
    const counts = { rounds, loopAt: before?.loopAt ?? now, beginnings: (before?.beginnings ?? 0) + 1, lastAt: now };
    if (known !== undefined && known.stage !== "over") return void Object.assign(known, counts);
    const fresh = { presence: "unknown", stage: "pending", firstAt: now, listedMs: 0, goneMs: 0 } as const;
    this.latest.delete(keyOf(problem)); // simultaneous alerts come in the order of their beginnings
    this.latest.set(keyOf(problem), { problem, ...counts, ...fresh });
  }

  private msUntilAlert({ stage, presence, rounds, firstAt, listedMs, goneMs }: Episode, now: number): number {
    const { fireAfterMs, resolveAfterMs } = this;
    const [isLoop, returningMs] = [rounds >= LOOP_ROUNDS, RETURNING_FACTOR * fireAfterMs];
    if (stage === "firing" && presence === "gone") return Math.max(resolveAfterMs, isLoop ? returningMs : 0) - goneMs;
    if (stage !== "pending" || presence !== "listed") return Infinity;
    return isLoop ? 0 : Math.min(fireAfterMs - listedMs, firstAt + returningMs - now);
  }

  private msUntilForgotten({ stage, presence, lastAt }: Episode, now: number): number {
    return stage === "pending" && presence !== "listed" ? lastAt + this.fireAfterMs / GAP_WEIGHT - now : Infinity;
  }
}
