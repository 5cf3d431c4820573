import { isTime } from "../../base/fields.js";
import { isRecord } from "../../core/is-record.js";
import { isTableEvent, Mirror, type Rows, type TableEvent } from "../../store/coordination/mirror.js";
import type { RaftMetrics } from "../../index.js";
import { compare, countThrough, type Fact, isEvent, type Item, type Moment } from "./facts.js";
import { hasItemShape, isRows } from "./shapes.js";

/** A node's answer to the question for its tables. */
export type Tables =
  /** The tables after the event `seq`. */
  | { readonly type: "rows"; readonly runId: string; readonly seq: number; readonly rows: Partial<Rows> }
  /** Its state machine has no locks. */
  | { readonly type: "none" }
  | { readonly type: "failed"; readonly failure: string };

/** True if the tables after this item don't follow from those before it. */
export function breaksTables(item: Item): boolean {
  return (
    item.type === "CurrentState" || item.type === "EventsMissed" || (item.type === "TablesCounted" && item.isLoaded)
  );
}

/** An event that has changed the tables. */
interface Step extends Moment {
  readonly item: TableEvent & { readonly seq: number };
  readonly bytes: number;
}

/** A line of a recording: the start of a stretch, some of its first rows, or one of its steps. */
type Line =
  | { readonly start: Moment; readonly end: Moment | null; readonly index: number }
  | { readonly rows: Partial<Rows> }
  | (Moment & { readonly step: TableEvent });

const ROW_BYTES = 300;
const ROWS_PER_LINE = 500;

/**
 * The past of one node's locks, schedules and streams. The node's events fall into stretches without a gap. The tables
 * after any one event of a stretch give those after all others:
 *
 *     events   ──●──●────●──╳   gap   ╳──●───●──●───●──►
 *     tables   ◄──────┴─────►  unknown ◄───┴───────────►      ┴ fetched
 *
 * The ledger keeps its steps when `History` drops routine events, so a load of writes doesn't shorten its reach.
 */
export class Ledger {
  /** Why the node doesn't give its tables. */
  failure: string | null = null;
  /** Oldest first. Only the last may lack its tables. */
  readonly #stretches: Stretch[] = [];
  /** The events of the last stretch. */
  #run = { runId: "", firstSeq: 0, lastSeq: -1, last: { timeMs: 0, order: 0 } };
  /** Tables that have overtaken their events. */
  #early: Extract<Tables, { type: "rows" }> | null = null;
  #bytes = 0;

  constructor(private readonly maxBytes: () => number) {}

  /** True if nothing suggests that the node has tables. */
  get isBlank(): boolean {
    return this.failure === null && (this.#stretches[0]?.mirror ?? null) === null;
  }

  /** Takes each fact from the node's stream. @param metrics those after the fact. */
  add(fact: Fact, { runId, seq, applied, application }: RaftMetrics): void {
    const { item } = fact;
    if (item.type === "EventsMissed") return; // the next `seq` shows the gap
    const isNext = runId === this.#run.runId && seq === this.#run.lastSeq + Number(isEvent(item));
    const isLoaded = item.type === "TablesCounted" && item.isLoaded;
    if (isLoaded || !isNext) {
      this.#begin(new Stretch(fact, applied.index));
      this.#run = { runId, firstSeq: seq, lastSeq: seq, last: fact };
    } else if (isTableEvent(item)) this.#push(fact as Fact & Step);
    this.#run.lastSeq = seq;
    this.#run.last = fact;
    // So the output of `rxraft events` has the tables of a new cluster.
    if (isLoaded && item.claims + item.schedules === 0 && application.streams === 0)
      this.anchor({ type: "rows", runId, seq, rows: {} });
    else if (this.#early !== null) this.anchor(this.#early);
    this.#shrink();
  }

  anchor(tables: Tables): void {
    this.failure = tables.type === "failed" ? tables.failure : null;
    if (tables.type !== "rows") return;
    const { runId, firstSeq, lastSeq } = this.#run;
    const stretch = this.#stretches.at(-1);
    this.#early = tables.runId !== runId || tables.seq > lastSeq ? tables : null;
    if (this.#early !== null || tables.seq < firstSeq || stretch?.mirror !== null) return;
    stretch.anchor(tables.rows, tables.seq);
  }

  /**
   * The tables at `moment`; null if they are unknown. The next call changes `mirror`. They include the log through
   * `index`, and `version` differs whenever they do.
   */
  at(moment: Moment): { readonly mirror: Mirror; readonly index: number; readonly version: string } | null {
    const stretch = this.#stretches.findLast(({ start }) => compare(start, moment) <= 0);
    if (stretch === undefined || (stretch.end !== null && compare(moment, stretch.end) > 0)) return null;
    const mirror = stretch.moveTo(countThrough(stretch.steps, moment));
    return mirror && { mirror, index: stretch.index, version: `${stretch.start.order} ${stretch.position}` };
  }

  /** The lines from which `load` rebuilds this ledger. @param inFile renumbers a moment. */
  save(inFile: (moment: Moment) => Moment): Line[] {
    return this.#stretches.flatMap((stretch): Line[] => {
      const { start, end, steps } = stretch;
      const rows = stretch.moveTo(0)?.rows();
      if (rows === undefined) return [];
      const lines: Line[] = [{ start: inFile(start), end: end && inFile(end), index: stretch.index }];
      for (const [name, list] of Object.entries<readonly unknown[]>({ ...rows }))
        for (let i = 0; i < list.length; i += ROWS_PER_LINE)
          lines.push({ rows: { [name]: list.slice(i, i + ROWS_PER_LINE) } });
      return lines.concat(steps.map((step) => ({ ...inFile(step), step: step.item })));
    });
  }

  /** @throws {Error} if `save` can't have made the line. The tables after it are then unknown. */
  load(line: Readonly<Record<string, unknown>>): void {
    const { start, end, index, rows, step } = line;
    const last = this.#stretches.at(-1);
    const isOpen = last !== undefined && !last.isBroken;
    if (isMoment(start) && (end === null || isMoment(end)) && typeof index === "number") {
      const stretch = new Stretch(start, index);
      stretch.anchor({}, 0);
      stretch.end = end;
      this.#stretches.push(stretch);
      this.#bytes += stretch.bytes;
    } else if (isOpen && last.steps.length === 0 && isRows(rows)) last.mirror?.add(rows);
    else if (isMoment(line) && hasItemShape(step) && isTableEvent(step as Item)) {
      const bytes = 1.5 * JSON.stringify(step).length;
      if (isOpen) this.#push({ timeMs: line.timeMs, order: line.order, item: step as Step["item"], bytes });
    } else {
      last?.break();
      throw new Error("it is not a part of the tables");
    }
    this.#shrink();
  }

  #begin(next: Stretch): void {
    const last = this.#stretches.pop();
    if (last?.mirror === null) this.#bytes -= last.bytes;
    else if (last !== undefined) {
      last.end = this.#run.last;
      this.#bytes += last.countRows();
      this.#stretches.push(last);
    }
    this.#stretches.push(next);
    this.#bytes += next.bytes;
  }

  #push(step: Step): void {
    this.#stretches.at(-1)?.push(step);
    this.#bytes += step.bytes;
  }

  #shrink(): void {
    for (let [oldest] = this.#stretches; oldest && this.#bytes > this.maxBytes(); [oldest] = this.#stretches) {
      const isLast = this.#stretches.length === 1;
      if (oldest.steps.length > 0) {
        const dropped = oldest.dropSteps(Math.ceil(oldest.steps.length / 20));
        this.#bytes -= dropped.bytes;
        if (isLast) this.#run.firstSeq = dropped.lastSeq;
      } else if (isLast) return;
      else this.#bytes -= this.#stretches.shift()?.bytes ?? 0;
    }
  }
}

/** Events of one node that follow each other without a gap. */
class Stretch {
  /** Null while it goes on. */
  end: Moment | null = null;
  readonly steps: Step[] = [];
  /** The tables after `position` steps; null until they are known. */
  mirror: Mirror | null = null;
  position = 0;
  /** The estimated size in memory. It includes the rows once the stretch has ended. */
  bytes = ROW_BYTES;
  /** True if a recording has lost one of its lines. */
  isBroken = false;

  /** @param firstIndex the last entry that the tables include at `start`. */
  constructor(
    public start: Moment,
    private firstIndex: number,
  ) {}

  /** The tables at `position` include the log through this entry. */
  get index(): number {
    for (let i = this.position - 1; i >= 0; i -= 1) {
      const item = this.steps[i]?.item;
      if (item !== undefined && item.type !== "StreamsChanged") return item.changes.at(-1)?.index ?? this.firstIndex;
    }
    return this.firstIndex;
  }

  push(step: Step): void {
    this.steps.push(step);
    this.bytes += step.bytes;
  }

  anchor(rows: Partial<Rows>, seq: number): void {
    this.mirror = new Mirror().add(rows);
    this.position = this.steps.findLastIndex(({ item }) => item.seq <= seq) + 1;
  }

  moveTo(position: number): Mirror | null {
    const { mirror, steps } = this;
    for (const { item } of steps.slice(this.position, position)) mirror?.apply(item);
    for (const { item } of steps.slice(position, this.position).reverse()) mirror?.undo(item);
    this.position = position;
    return mirror;
  }

  /** Adds the size of the rows to `bytes`, and returns it. */
  countRows(): number {
    const { claims = [], schedules = [], streams = [] } = this.mirror?.rows() ?? {};
    const bytes = ROW_BYTES * (claims.length + schedules.length + streams.length);
    this.bytes += bytes;
    return bytes;
  }

  /** Lets the stretch begin after its first `count` steps. */
  dropSteps(count: number): { readonly bytes: number; readonly lastSeq: number } {
    this.moveTo(count);
    this.firstIndex = this.index;
    this.position = 0;
    const dropped = this.steps.splice(0, count);
    const bytes = dropped.reduce((sum, step) => sum + step.bytes, 0);
    this.bytes -= bytes;
    this.start = dropped.at(-1) ?? this.start;
    return { bytes, lastSeq: dropped.at(-1)?.item.seq ?? 0 };
  }

  break(): void {
    this.isBroken = true;
    this.end = this.steps.at(-1) ?? { ...this.start, order: -Infinity };
  }
}

function isMoment(value: unknown): value is Moment {
  return isRecord(value) && isTime(value["timeMs"]) && typeof value["order"] === "number";
}
