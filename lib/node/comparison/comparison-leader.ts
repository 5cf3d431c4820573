import { Waits } from "../../base/waits.js";
import { digestOf } from "../../base/codec/digest.js";
import type { LogIndex, NodeId, Term } from "../../core/entry.js";
import { hasMinFormat } from "../../core/versions.js";
import { placeOf } from "../../events/comparison-text.js";
import type { Context, Lead, TrialFailure } from "./context.js";
import { HangWatch } from "./hang-watch.js";
import { type Check, Inquiry } from "./inquiry.js";
import type { CheckAnswer, Delay, Verdict } from "./messages.js";
import { Pass } from "./pass.js";

/** The leader rests this many times as long as the slowest member has worked. So checks take 2 % of a thread. */
const REST_FACTOR = 50;
const PASS_REST_MS = 1_000;
const PAGE_REST_MS = 100;
/** After a trial, the leader takes commands for at least this many times as long as it has held them back. */
const HOLD_REST_FACTOR = 10;
/** That rest doubles with each further trial that times out. */
const MAX_DOUBLINGS = 5;

/** How often a page is repeated for a member that has missed it. One that misses the first may never answer at all. */
const RETRIES = { ofFirstPage: 1, ofLaterPage: 3 };

/** A member gets no entries while it gets the leader's state. So an attempt that fails is repeated only after this time. */
const REPLACE_REST_MS = 30_000;

const ENDED = new Error("the leadership has ended");

/**
 * The leader's part of the comparison, for one term. Whenever the log has grown or a member asks, it checks all pages,
 * announces the verdict, lets a store's migrator act, and rests. An idle cluster is left alone.
 */
export class ComparisonLeader {
  readonly inquiry: Inquiry;
  private readonly hangs: HangWatch;
  private readonly waits: Waits;
  /** The index at which the latest pass has begun. */
  private checkedAt: LogIndex = 0;
  private isAsked = true;
  /** The tickets of the members that wait for a verdict: of the running pass, and of the next. */
  private serving = new Map<NodeId, number>();
  private waiting = new Map<NodeId, number>();
  /** The latest `runId` of each member. */
  private readonly runs = new Map<NodeId, string>();
  /** The members that may ask for this leader's state, and when each has last got it. */
  private strays = new Map<NodeId, number>();
  private phase: "working" | "resting" | "idle" = "working";
  private wake = (): void => undefined;
  private heldMs = 0;
  /** How many trials have timed out in a row. */
  private timeouts = 0;

  /**
   * @param known what this member has last heard of an earlier leader.
   * @param onPageDone is called when no further request will be about the latest page, and another page follows.
   */
  constructor(
    private readonly context: Context,
    readonly term: Term,
    private known: Pick<Verdict, "comparison" | "delay">,
    private readonly onPageDone: () => void,
  ) {
    this.waits = new Waits(context.clock);
    this.inquiry = new Inquiry(context, term, this.waits);
    this.hangs = new HangWatch(context, this.inquiry);
    this.run().catch((error: unknown) => error !== ENDED && context.onError(error));
  }

  /** Called after each turn. */
  noteTurn(declining: readonly NodeId[]): void {
    this.inquiry.dropUnreachable();
    this.hangs.watch(declining);
    if (this.phase === "idle" && this.isDue) this.wake();
  }

  /** A member that has just started, or that has a ticket, needn't wait for the end of a rest. */
  noteAsk(from: NodeId, runId: string, ticket: number): void {
    this.inquiry.silentSince.delete(from);
    if (ticket > 0 && this.serving.get(from) === ticket) return;
    this.isAsked = true;
    if (ticket > 0) this.waiting.set(from, ticket);
    if (this.phase === "idle" || ticket > 0 || this.runs.get(from) !== runId) this.wake();
    this.runs.set(from, runId);
  }

  noteAskState(from: NodeId): void {
    const { clock, order } = this.context;
    if (clock.now() - (this.strays.get(from) ?? Infinity) < REPLACE_REST_MS) return;
    this.strays.set(from, clock.now());
    order({ type: "replaceState", peer: from });
  }

  end(): void {
    this.hangs.watch([]);
    this.waits.end(ENDED);
  }

  private get isDue(): boolean {
    const { fold, resolved, migrator } = this.context;
    const isInterested = resolved.compare !== null || migrator?.hasWork === true;
    return this.isAsked || (isInterested && fold.current.applied.index > this.checkedAt);
  }

  private async run(): Promise<void> {
    await this.rest(PAGE_REST_MS);
    for (;;) {
      while (!this.isDue) await this.sleep("idle", Infinity);
      this.isAsked = false;
      [this.serving, this.waiting] = [this.waiting, new Map<NodeId, number>()];
      const pass = await this.checkAllPages();
      this.serving.clear();
      await this.letMigratorAct(pass);
      await this.rest(PASS_REST_MS);
    }
  }

  private async checkAllPages(): Promise<Pass> {
    const { inquiry } = this;
    const { applied, membership } = this.context.fold.current;
    const pass = new Pass(membership.effective, this.known.comparison, this.context.id);
    let values: Verdict["values"] = {};
    this.checkedAt = applied.index;
    for (let from: unknown; ; await this.rest(PAGE_REST_MS)) {
      const check = await this.checkPage(pass.heard, from);
      pass.add(check);
      if (check.groups.length > 1 && pass.difference === null) {
        pass.difference = { index: check.index, path: await inquiry.pathOf(check), groups: check.groups };
        if (this.serving.size > 0) values = await inquiry.valuesOf(check);
        if (check.next !== undefined || pass.suspectsOf(check).length > 0) this.announce(pass);
      }
      if (pass.suspectsOf(check).length > 0) await this.confirm(pass, check, from);
      if (check.next === undefined) break;
      this.onPageDone();
      from = check.next;
    }
    this.conclude(pass, values);
    return pass;
  }

  /** One missed page leaves a member unchecked. Without retries, a busy machine would never get through a long pass. */
  private async checkPage(members: readonly NodeId[], from: unknown): Promise<Check> {
    const { clock, migrator } = this.context;
    const maxRetries = from === undefined ? RETRIES.ofFirstPage : RETRIES.ofLaterPage;
    for (let retries = 0; ; retries += 1) {
      const askedAt = clock.now();
      const check = await this.inquiry.check(members, from, null, retries);
      const isOnlyPage = from === undefined && check.next === undefined;
      const isMissed = members.some((id) => !check.answers.has(id) && this.isInTouch(id, askedAt));
      // A migration must not wait for the retries.
      if (!isMissed || isOnlyPage || retries === maxRetries || migrator?.hasWork === true) return check;
      await this.rest(PAGE_REST_MS);
    }
  }

  /** A busy member still answers heartbeats. One that is down or removed doesn't, and is not worth a retry. */
  private isInTouch(id: NodeId, sinceAt: number): boolean {
    const { nodeId, peers, unreachable } = this.context.fold.current;
    return id === nodeId || (!Object.hasOwn(unreachable, id) && (peers.get(id)?.lastContactAt ?? -Infinity) > sinceAt);
  }

  private conclude(pass: Pass, values: Verdict["values"]): void {
    const { id: self, fold, order } = this.context;
    // A follower that has missed the pass asks for another. Nobody would ask for the leader.
    this.isAsked ||= pass.members.includes(self) && !pass.heard.includes(self) && !fold.current.isOutdated;
    this.checkedAt = Math.max(this.checkedAt, pass.index);
    for (const [id, { runId }] of pass.answers) this.runs.set(id, runId);
    for (const id of this.runs.keys()) if (!pass.members.includes(id)) this.runs.delete(id);
    this.known = { ...this.known, comparison: pass.verdict(true) };
    const heard = { index: pass.index, members: pass.heard };
    const tickets = Object.fromEntries(this.serving);
    const { differedThrough, majority, missed, versions } = pass;
    const { confirmed, strays, successors } = pass.newcomers;
    this.strays = new Map(strays.map((id) => [id, this.strays.get(id) ?? -Infinity]));
    const findings = { heard, majority, differedThrough, confirmed, strays, missed, versions };
    this.inquiry.announce(pass.members, { ...this.known, ...findings, tickets, values });
    const successor = successors.find((id) => fold.current.membership.effective.voters.includes(id));
    if (successor !== undefined) order({ type: "handOver", to: successor });
  }

  private async confirm(pass: Pass, first: Check, from: unknown): Promise<void> {
    await this.rest(PAGE_REST_MS);
    const second = await this.inquiry.check(pass.heard, from);
    pass.outvote(first, second, this.context.fold.current.membership.effective);
    if (first.next !== undefined) this.announce(pass);
  }

  /** Tells the members of a finding that should not wait for the end of a pass. */
  private announce(pass: Pass, comparison = pass.verdict(false)): void {
    const heard = { index: 0, members: [] };
    const { delay } = this.known;
    this.inquiry.announce(pass.members, { comparison, heard, majority: [], tickets: {}, values: {}, delay });
  }

  private async letMigratorAct(pass: Pass): Promise<void> {
    const { fold, migrator } = this.context;
    // The entry after a trial doesn't pass the `FormatHold`. The entry that raises the format causes another pass.
    if (migrator === null || !hasMinFormat(fold.current.membership.effective)) return;
    const lead: Lead = {
      ...this.known,
      silent: pass.members.filter((id) => !pass.heard.includes(id)),
      problem: problemIn(pass.answers),
      isIncomparable: [...pass.answers.values()].some(({ page }) => page.kind === "incomparable"),
      migrations: new Map([...pass.answers].map(([id, { migration }]) => [id, migration])),
      runs: digestOf(Object.fromEntries(this.runs)).text,
      tryAndAppend: (migration, commandOf) => this.tryAndAppend(pass.members, migration, commandOf),
      checkAgain: () => (this.isAsked = true),
    };
    const delay: Delay | null = migrator.hasWork ? await this.waits.unlessEnded(migrator.act(lead)) : null;
    if (digestOf(delay).text === digestOf(this.known.delay).text) return;
    this.known = { ...this.known, delay };
    this.announce(pass, this.known.comparison);
  }

  private async tryAndAppend(
    members: readonly NodeId[],
    migration: number,
    commandOf: () => Uint8Array,
  ): Promise<TrialFailure | null> {
    const { clock } = this.context;
    const startedAt = clock.now();
    let failure = await this.tryOnAll(members, migration);
    if (!this.inquiry.release(failure === null ? commandOf() : null))
      failure ??= { reason: "timedOut", detail: "it took longer than requestTimeoutMs" };
    this.timeouts = failure?.reason === "timedOut" ? Math.min(this.timeouts + 1, MAX_DOUBLINGS) : 0;
    this.heldMs = (clock.now() - startedAt) * 2 ** Math.max(0, this.timeouts - 1);
    this.isAsked ||= failure === null || failure.reason === "timedOut";
    return failure;
  }

  private async tryOnAll(members: readonly NodeId[], migration: number): Promise<TrialFailure | null> {
    let from: unknown;
    do {
      const check = await this.inquiry.check(members, from, migration);
      const silent = members.filter((id) => !check.answers.has(id));
      const problem = problemIn(check.answers);
      if (problem !== null) return { reason: "threw", detail: problem };
      if (silent.length > 0) return { reason: "timedOut", detail: `${silent.join(", ")} did not answer in time` };
      if (check.groups.length > 1) {
        const place = placeOf({ path: await this.inquiry.pathOf(check), groups: check.groups });
        return { reason: "differs", detail: `its results differ ${place}` };
      }
      from = check.next;
    } while (from !== undefined);
    return null;
  }

  private async rest(minMs: number): Promise<void> {
    const ms = Math.max(minMs, REST_FACTOR * this.inquiry.takeWorkMs(), HOLD_REST_FACTOR * this.heldMs);
    this.heldMs = 0;
    if (this.serving.size + this.waiting.size === 0) await this.sleep("resting", ms);
  }

  private async sleep(phase: "resting" | "idle", ms: number): Promise<void> {
    let cancelTimer = (): void => undefined;
    this.phase = phase;
    const woken = new Promise<void>((resolve) => {
      this.wake = resolve;
      if (ms < Infinity) cancelTimer = this.context.clock.schedule(ms, resolve);
    });
    await this.waits.unlessEnded(woken).finally(cancelTimer);
    this.phase = "working";
  }
}

function problemIn(answers: ReadonlyMap<NodeId, CheckAnswer>): string | null {
  for (const [id, { page }] of answers) if (page.kind === "threw") return `on ${id}, ${page.reason}`;
  return null;
}
