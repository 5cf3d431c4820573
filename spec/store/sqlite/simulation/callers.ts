import { pause } from "../../../../lib/base/waits.js";
import {
  ActionRefusedError,
  NotLeaderError,
  ProposalIndeterminateError,
  StoppedError,
  TimeoutError,
} from "../../../../lib/index.js";
import { d1Of, type Sql } from "../../../../lib/open/sqlite/index.js";
import { assertLinearizable, type CallHandle, History } from "../../../../lib/testing/index.js";
import { defined } from "../../../support/defined.js";
import { ACCOUNT_MODEL, type Answer, balanceOf, type Booking } from "./releases.js";
import type { Bank, Server, World } from "./server.js";

export const MAX_DELAY_MS = 3_000;
const LIMIT = { timeoutMs: 1_500 };

export function rowsOf(sql: Sql) {
  return {
    schema: sql`SELECT sql FROM sqlite_schema WHERE name NOT LIKE 'raft%' ORDER BY name`,
    accounts: sql`SELECT rowid, * FROM accounts`,
    ledger: sql<{ id: number; balance: number; at: number }>`SELECT rowid, * FROM ledger`,
    planned: sql<{ id: number; due: number }>`SELECT rowid, * FROM planned`,
    audit: sql<{ id: number }>`SELECT rowid, * FROM audit`,
    timers: sql`SELECT name FROM raft_timers`,
  };
}

/** Calls random members, and judges their answers in the end. */
export class Callers {
  readonly counts = { bookings: 0, batches: 0, refusals: 0, reads: 0, repeatedKeys: 0, timers: 0, unanswered: 0 };
  private readonly history = new History<Booking, Answer>();
  /** By booking. One with a key may have several answers. */
  private readonly answers = new Map<number, Answer[]>();
  private readonly acknowledgedPlans: number[] = [];
  /** The bookings whose error says that they have had no effect. */
  private readonly denied: number[] = [];
  /** The ledger will tell what has become of these bookings. */
  private readonly open = new Map<number, CallHandle<Answer>>();
  private lastId = 0;

  constructor(
    private readonly world: World,
    private readonly servers: readonly Server[],
  ) {}

  async callUntil(endAt: number, name: string): Promise<void> {
    const { clock, random } = this.world;
    while (clock.now() < endAt) {
      const kind = defined((["read", "book", "book", "bookWithKey", "plan", "batch"] as const)[random.below(6)]);
      const sign = kind === "read" ? 0 : kind === "plan" || kind === "batch" || random.below(4) === 0 ? 1 : -1;
      const booking = {
        id: (this.lastId += 1),
        account: `account ${random.below(3)}`,
        amount: sign * (1 + random.below(99)),
      };
      const call = this.history.begin(name, booking);
      const answer = await this[kind](booking);
      if (answer === null) this.open.set(booking.id, call);
      else call.done(answer);
      await pause(1 + random.below(200), clock);
    }
  }

  /** Call it once no call can take effect any more. */
  check({ ledger, planned, audit, timers }: ReturnType<typeof rowsOf>): void {
    const booked = new Map(ledger.map((row) => [row.id, row]));
    for (const [id, call] of this.open) {
      const row = booked.get(id);
      if (row === undefined) call.failed();
      else call.happened(row.balance);
    }
    assertLinearizable(ACCOUNT_MODEL, this.history.calls);
    const idsOf = (rows: readonly { id: number }[]): number[] => rows.map(({ id }) => id);
    const problems = {
      doubled: [ledger, planned].flatMap((rows) => idsOf(rows).filter((id, at, all) => all.indexOf(id) < at)),
      wronglyAnswered: [...this.answers].filter(([id, answers]) =>
        answers.some((answer) => answer !== (booked.get(id)?.balance ?? "overdrawn")),
      ),
      wronglyDenied: this.denied.filter((id) => booked.has(id)),
      lostPlans: this.acknowledgedPlans.filter((id) => !idsOf(planned).includes(id)),
      firedEarlyOrNever: planned.filter(({ id, due }) => (booked.get(id)?.at ?? 0) < due),
      timers,
    };
    expect(Object.entries(problems).filter(([, found]) => found.length > 0)).toEqual([]);
    expect(idsOf(audit)).toEqual(idsOf(ledger));
    this.counts.timers = planned.length;
  }

  private async read({ account }: Booking): Promise<Answer | null> {
    const balance = await this.attempt((bank) => bank.read((sql) => balanceOf(sql, account), LIMIT));
    if (balance !== null) this.counts.reads += 1;
    return balance;
  }

  private async book(booking: Booking, options: { key?: string } = {}): Promise<Answer | null> {
    const answer = await this.attempt(
      async (bank) => (await bank.dispatch(["book", booking], { ...LIMIT, ...options })).value,
      () => options.key === undefined && this.denied.push(booking.id),
    );
    if (answer === null) return null;
    const earlier = this.answers.get(booking.id) ?? [];
    this.answers.set(booking.id, [...earlier, answer]);
    this.counts[earlier.length > 0 ? "repeatedKeys" : answer === "overdrawn" ? "refusals" : "bookings"] += 1;
    return answer;
  }

  /** Pays money in, with plain SQL. */
  private async batch({ id, account, amount }: Booking): Promise<Answer | null> {
    const send = async (bank: Bank): Promise<number> => {
      const d1 = d1Of(bank);
      const [, booked] = await d1.batch<{ balance: number }>([
        d1
          .prepare("INSERT INTO accounts VALUES (?1, ?2) ON CONFLICT DO UPDATE SET balance = balance + ?2")
          .bind(account, amount),
        d1
          .prepare("INSERT INTO ledger (id, balance) SELECT ?, balance FROM accounts WHERE name = ? RETURNING balance")
          .bind(id, account),
      ]);
      return defined(booked?.results[0]).balance;
    };
    const answer = await this.attempt(send, () => this.denied.push(id));
    if (answer === null) return null;
    this.answers.set(id, [answer]);
    this.counts.batches += 1;
    return answer;
  }

  /** Sends the key twice at once, and then once more. */
  private async bookWithKey(booking: Booking): Promise<Answer | null> {
    const send = () => this.book(booking, { key: `key ${booking.id}` });
    const [first, second] = await Promise.all([send(), send()]);
    return (await send()) ?? first ?? second;
  }

  private async plan(booking: Booking): Promise<null> {
    const action = ["plan", booking, this.world.random.below(MAX_DELAY_MS)] as const;
    const due = await this.attempt(async (bank) => (await bank.dispatch(action, LIMIT)).value);
    if (due !== null) this.acknowledgedPlans.push(booking.id);
    return null;
  }

  /** Resolves with null after an error that a fault explains. */
  private async attempt(work: (bank: Bank) => Promise<number>, onNoEffect?: () => unknown): Promise<Answer | null> {
    try {
      return await defined(this.servers[this.world.random.below(this.servers.length)]).call(work);
    } catch (error) {
      if (error instanceof ActionRefusedError && error.reason === "overdrawn") return "overdrawn";
      if (error instanceof NotLeaderError || error instanceof TimeoutError) onNoEffect?.();
      else if (!(error instanceof ProposalIndeterminateError || error instanceof StoppedError)) throw error;
      this.counts.unanswered += 1;
      return null;
    }
  }
}
