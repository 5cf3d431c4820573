import {
  LockLostError,
  NotLeaderError,
  ProposalIndeterminateError,
  StoppedError,
  TimeoutError,
} from "../../../lib/index.js";
import { d1Of } from "../../../lib/open/sqlite/index.js";
import { defined } from "../../support/defined.js";
import { Answers } from "./answers.js";
import { LockedWrites } from "./locked-writes.js";
import type { Members } from "./members.js";
import { Overloads } from "./overloads.js";
import { type Answer, balanceOf, type Bank, type Booking, bookInPlainSql, refusalIn, type Rows } from "./releases.js";
import type { Situation } from "./situations.js";
import type { Views } from "./views.js";
import type { World } from "./world.js";

export const MAX_DELAY_MS = 3_000;
const LIMIT = { timeoutMs: 1_500 };
/** So large that a balance which includes a wrong booking is hardly ever right by chance. */
const MAX_AMOUNT = 1_000_000;
const KINDS = [
  "read",
  "read",
  "queryStale",
  "book",
  "overdraw",
  "overdraw",
  "bookWithKey",
  "bookWithLock",
  "bookWithLock",
  "bookWithLock",
  "plan",
  "batch",
] as const;
/** Multiplies the amount. An overdraft is there to be refused, because its refusal names the balance that it has seen. */
const FACTORS: Partial<Record<(typeof KINDS)[number], number>> = { read: 0, plan: 1, overdraw: -1_000 };

type Work<T> = (bank: Bank) => Promise<T>;

/** Calls random members, and records their answers. */
export class Callers {
  private readonly answers = new Answers();
  private readonly overloads = new Overloads();
  private readonly locked: LockedWrites;
  private lastId = 0;

  constructor(
    private readonly world: World,
    private readonly members: Members,
    private readonly views: Views,
  ) {
    this.locked = new LockedWrites(world, this.overloads);
  }

  async callUntil(endAt: number, name: string): Promise<void> {
    const { clock, dice } = this.world;
    while (clock.now() < endAt) {
      const kind = dice.pick(KINDS);
      const factor = FACTORS[kind] ?? (dice.chance(0.25) ? 1 : -1);
      const booking = {
        id: (this.lastId += 1),
        account: `account ${dice.whole(1, 2)}`,
        amount: factor * dice.whole(1, MAX_AMOUNT),
      };
      await this.answers.record(name, booking, () => this[kind === "overdraw" ? "book" : kind](booking));
      await this.world.pauseUpTo(100);
    }
  }

  /** Call it once no call can take effect any more. */
  check(rows: Rows): void {
    this.answers.check(rows);
    this.locked.check(rows);
    this.world.count("timer fired", rows.planned.length);
  }

  private async read({ account }: Booking): Promise<Answer | null> {
    const text = "SELECT total(balance) AS balance FROM accounts WHERE name = ?";
    const [situation, read] = this.world.dice.pick<[Situation, Work<number>]>([
      ["read", (bank) => bank.read((sql) => balanceOf(sql, account), LIMIT)],
      ["query", (bank) => bank.query("balance", account, LIMIT)],
      [
        "read in plain SQL",
        async (bank) => defined(await d1Of(bank).prepare(text).bind(account).first<number>("balance")),
      ],
    ]);
    const balance = await this.attempt(read);
    if (balance !== null) this.world.count(situation);
    return balance;
  }

  private async queryStale(): Promise<null> {
    await this.attempt((bank) => this.views.queryStale(bank, LIMIT.timeoutMs));
    return null;
  }

  private async book(booking: Booking, options: { key?: string } = {}): Promise<Answer | null> {
    const send: Work<number> = async (bank) => {
      const dispatched = bank.dispatch(["book", booking], { ...LIMIT, ...options });
      return (await this.overloads.watch(bank, dispatched)).value;
    };
    const answer = await this.write(booking, send, { isRepeated: options.key !== undefined });
    if (answer !== null)
      this.world.count(typeof answer === "number" ? "result of a transaction" : "refusal by a transaction");
    return answer;
  }

  /** Sends the key twice at once, and then once more. */
  private async bookWithKey(booking: Booking): Promise<Answer | null> {
    const send = (): Promise<Answer | null> => this.book(booking, { key: `key ${booking.id}` });
    const [first, second] = await Promise.all([send(), send()]);
    return (await send()) ?? first ?? second;
  }

  private bookWithLock(booking: Booking): Promise<Answer | null> {
    return this.write(booking, (bank) => this.locked.book(bank, booking, LIMIT.timeoutMs));
  }

  private async batch(booking: Booking): Promise<Answer | null> {
    const defersKeys = booking.id % 2 === 1;
    const send: Work<number> = (bank) => this.overloads.watch(bank, bookInPlainSql(bank, booking, defersKeys));
    const answer = await this.write(booking, send);
    if (answer === null) return null;
    const isBooked = typeof answer === "number";
    this.world.count(isBooked ? "write in plain SQL" : "refusal of plain SQL");
    if (defersKeys) this.world.count(isBooked ? "write with deferred keys" : "refusal by a deferred key");
    return answer;
  }

  private async plan(booking: Booking): Promise<null> {
    const work: Work<void> = async (bank) => {
      const delayMs = this.world.dice.whole(0, MAX_DELAY_MS);
      await this.overloads.watch(bank, bank.dispatch(["plan", booking, delayMs], LIMIT));
      this.answers.acknowledgedPlans.push(booking.id);
      this.views.noteWrite(bank, ["planned"], booking.id);
    };
    await this.attempt(work, () => this.answers.denied.push(booking.id));
    return null;
  }

  private async write({ id }: Booking, send: Work<number>, { isRepeated = false } = {}): Promise<Answer | null> {
    const { ofWrites, denied } = this.answers;
    const work: Work<Answer> = async (bank) => {
      const answer = await send(bank).catch(refusalIn);
      if (typeof answer === "number") this.views.noteWrite(bank, ["ledger", "audit"], id);
      return answer;
    };
    const answer = await this.attempt(work, () => !isRepeated && denied.push(id));
    if (answer === null) return null;
    if (ofWrites.has(id)) this.world.count("repeated idempotency key");
    ofWrites.set(id, [...(ofWrites.get(id) ?? []), answer]);
    return answer;
  }

  /** Resolves with null after an error that a fault, or the end of a lock, explains. */
  private async attempt<T>(work: Work<T>, onNoEffect?: () => unknown): Promise<T | null> {
    try {
      return await this.world.dice.pick(this.members.servers).call(work);
    } catch (error) {
      const isDenied = [NotLeaderError, TimeoutError, LockLostError].some((kind) => error instanceof kind);
      if (isDenied || this.overloads.explains(error)) onNoEffect?.();
      else if (!(error instanceof ProposalIndeterminateError || error instanceof StoppedError)) throw error;
      if (!(error instanceof LockLostError)) this.world.count("unanswered call");
      return null;
    }
  }
}
