import { Subject } from "rxjs";
import { fieldsOf, isCount } from "../../../base/fields.js";
import { type LogId, type LogIndex, ORIGIN } from "../../../core/entry.js";
import { invariant } from "../../../core/invariant.js";
import { isOfLaterHistory } from "../../../core/restored.js";
import { MAX_PIPES, type PipeStep, type Progress } from "./commands.js";
import { isBefore, type Position, type Row, RowBuffer, rowsIn, sizeOf } from "./rows.js";

/** A position, with the number and the size of all transitions that the journal has had through it. */
export interface Offset extends Position {
  readonly count: number;
  readonly bytes: number;
}

/** A pipe, and the offset through which it has delivered. It begins at `startIndex:0`; the value `start` is `startIndex:1`. */
export interface Cursor extends Progress, Offset {
  readonly name: string;
  readonly maxBytes: number;
}

/** Consecutive rows, which are stored and dropped together. */
export interface Segment {
  readonly end: Offset;
  /** The length of `rows`. */
  readonly length: number;
  /** Null once a database has committed them. */
  rows: Uint8Array | null;
}

/** The journal at one moment, as plain data. */
export interface JournalView {
  readonly cursors: readonly Cursor[];
  readonly maxBytes: number;
  /** All rows after `start` are kept: first in `segments`, and then in `tail`. */
  readonly start: Offset;
  readonly end: Offset;
  readonly segments: readonly Segment[];
  readonly tail: Uint8Array;
  /** The latest entry that the journal has heard of. */
  readonly lastEntry: LogId;
}

/** A segment is full at this size, or at this share of the bound. A change needs a new format. */
export const FULL_SEGMENT = { bytes: 32 << 10, ofBound: 1 / 16 };
const ZERO: Offset = { index: 0, nth: 0, count: 0, bytes: 0 };

/**
 * The transitions that some pipe has still to deliver, and a cursor for each pipe. It is part of the replicated state,
 * so only entries change it, and snapshots and backups carry it. Beyond its bound, it drops the oldest segment.
 * `PipeAdmission` refuses actions before that.
 */
export class Journal {
  /** Emits after each batch that may have changed the journal, and after a restore. */
  readonly changes = new Subject<void>();
  /** Emits an operator's `save`, which has no lock, in the middle of its batch. It skips a value, or moves nothing. */
  readonly interventions = new Subject<{ readonly name: string; readonly isSkip: boolean }>();
  /** Emits each `save` with `isStuck`. */
  readonly stuckReports = new Subject<Position & { readonly name: string }>();
  // The arrays are replaced and never changed, so that a view needs no copy.
  cursors: readonly Cursor[] = [];
  start = ZERO;
  end = ZERO;
  /** See `adaptBound`. 0 without a pipe. */
  maxBytes = 0;
  private segments: readonly Segment[] = [];
  private tail = new RowBuffer();
  private lastEntry = ORIGIN;
  private hasChanged = false;

  /** @param load reads a segment whose `rows` are null. */
  constructor(private readonly load?: (segment: Segment) => Uint8Array) {}

  /** A machine makes rows only while this is true. */
  get hasPipes(): boolean {
    return this.maxBytes > 0;
  }

  /** What members compare. The sizes depend on the outcomes, which may differ although the states don't. */
  get comparable(): unknown {
    return { count: this.end.count, cursors: this.cursors.map(({ name, index, nth }) => [name, index, nth]) };
  }

  cursorOf(name: string): Cursor | undefined {
    return this.cursors.find((cursor) => cursor.name === name);
  }

  /** The next rows that are still kept, a segment at a time. Empty at the end. */
  rowsAfter(position: Position): Row[] {
    return isBefore(position, this.end) ? rowsIn(this.bytesOf(this.segmentAfter(position)), position) : [];
  }

  /** Adds a transition of `entry`. */
  add(entry: LogId, row: Row): void {
    this.reach(entry);
    this.append(row);
  }

  apply(entry: LogId, step: PipeStep): void {
    this.reach(entry);
    const old = this.cursorOf(step.name);
    const others = this.cursors.filter((cursor) => cursor !== old);
    const next = this.cursorAfter(step, old, entry.index);
    if (next === undefined && others.length === 0) return this.restore(undefined);
    this.cursors = next === undefined ? others : [...others, next].sort((a, b) => a.startIndex - b.startIndex);
    this.dropUnneeded();
    this.adaptBound();
    if (step.step !== "save") return;
    if (step.lock === undefined) this.interventions.next({ name: step.name, isSkip: next !== old });
    else if (step.isStuck === true) this.stuckReports.next(step);
  }

  /** Call it once the store shows the state after the batch. */
  publish(): void {
    if (!this.hasChanged) return;
    this.hasChanged = false;
    this.changes.next();
  }

  /** Undefined without a pipe. */
  view(): JournalView | undefined {
    const { cursors, maxBytes, start, end, segments, tail, lastEntry } = this;
    return this.hasPipes ? { cursors, maxBytes, start, end, segments, tail: tail.bytes, lastEntry } : undefined;
  }

  restore(view: JournalView | undefined): void {
    this.cursors = view?.cursors ?? [];
    this.maxBytes = view?.maxBytes ?? 0;
    this.start = view?.start ?? ZERO;
    this.end = view?.end ?? ZERO;
    this.segments = view?.segments ?? [];
    this.tail = new RowBuffer(view?.tail);
    this.lastEntry = view?.lastEntry ?? ORIGIN;
    this.hasChanged = true;
  }

  private reach({ index, term }: LogId): void {
    const before = this.lastEntry;
    this.lastEntry = { index, term };
    this.hasChanged = true;
    if (this.hasPipes && isOfLaterHistory(this.lastEntry, before))
      this.append({ index, nth: 0, origin: "restored", time: 0 });
  }

  private append(row: Row): void {
    const { maxBytes } = this;
    this.tail.add(row);
    this.end = offsetAfter(this.end, row);
    const tailBytes = this.end.bytes - this.startOf(this.segments.length).bytes;
    if (tailBytes >= Math.min(FULL_SEGMENT.bytes, FULL_SEGMENT.ofBound * maxBytes)) this.sealTail();
    if (this.end.bytes - this.start.bytes > maxBytes) this.dropUnneeded();
  }

  private sealTail(): void {
    const rows = this.tail.bytes.slice();
    this.segments = [...this.segments, { end: this.end, length: rows.length, rows }];
    this.tail = new RowBuffer();
  }

  /** Drops the segments that every pipe has delivered, and those beyond the bound. */
  private dropUnneeded(): void {
    const isNeeded = (through: Offset): boolean =>
      this.end.bytes - this.start.bytes <= this.maxBytes && this.cursors.some((cursor) => isBefore(cursor, through));
    let dropped = 0;
    for (const { end } of this.segments) {
      if (isNeeded(end)) break;
      this.start = end;
      dropped += 1;
    }
    if (dropped > 0) this.segments = this.segments.slice(dropped);
    if (!isNeeded(this.end)) [this.start, this.tail] = [this.end, new RowBuffer()];
  }

  private cursorAfter(step: PipeStep, old: Cursor | undefined, index: LogIndex): Cursor | undefined {
    switch (step.step) {
      case "open": {
        const { name, maxBytes } = step;
        if (old !== undefined) return step.lock === undefined ? old : { ...old, maxBytes };
        const isFull = this.cursors.length >= MAX_PIPES;
        return isFull ? undefined : { ...this.end, index, nth: 0, name, maxBytes, startIndex: index, missed: 0 };
      }
      case "save":
        if (old?.startIndex !== step.startIndex || !isBefore(old, step)) return old;
        return { ...old, ...this.offsetOf(step), index: step.index, nth: step.nth, missed: step.missed };
      case "reset":
        return undefined;
    }
  }

  /** The holder may have delivered rows that are dropped by now. Their sizes no longer matter. */
  private offsetOf(progress: Progress): Offset {
    if (!isBefore(progress, this.end)) return this.end;
    if (isBefore(progress, this.start)) return { ...this.start, count: progress.count };
    const at = this.segmentAfter(progress);
    return rowsIn(this.bytesOf(at), ZERO)
      .filter((row) => !isBefore(progress, row))
      .reduce(offsetAfter, this.startOf(at));
  }

  /**
   * The bound is the largest of any pipe. But it falls only when the backlog fits well: in a rollout that raises it, the
   * lock also passes to members that still have the lower one.
   */
  private adaptBound(): void {
    const wanted = Math.max(...this.cursors.map(({ maxBytes }) => maxBytes));
    if (wanted > this.maxBytes || this.end.bytes - this.start.bytes < wanted / 2) this.maxBytes = wanted;
  }

  /** The place in `segments` of the first row after a position. Their length stands for the tail. */
  private segmentAfter(position: Position): number {
    // From the end, because a pipe that keeps up asks after every batch.
    return this.segments.findLastIndex(({ end }) => !isBefore(position, end)) + 1;
  }

  private startOf(at: number): Offset {
    return at === 0 ? this.start : (this.segments[at - 1] as Segment).end;
  }

  private bytesOf(at: number): Uint8Array {
    const segment = this.segments[at];
    if (segment === undefined) return this.tail.bytes;
    const rows = segment.rows ?? this.load?.(segment);
    invariant(rows !== undefined, () => "a segment of the journal is neither in memory nor in a database");
    return rows;
  }
}

export function isJournalView(value: unknown): value is JournalView {
  const { cursors, maxBytes, start, end, segments, tail, lastEntry } = fieldsOf(value);
  const isOffset = (each: unknown): boolean => Object.keys(ZERO).every((name) => isCount(fieldsOf(each)[name]));
  if (!Array.isArray(cursors) || !Array.isArray(segments) || !ArrayBuffer.isView(tail)) return false;
  const offsets = [start, end, ...(cursors as unknown[]), ...segments.map((each) => fieldsOf(each)["end"])];
  return offsets.every(isOffset) && isCount(maxBytes) && isCount(fieldsOf(lastEntry)["index"]);
}

function offsetAfter({ count, bytes }: Offset, row: Row): Offset {
  return { index: row.index, nth: row.nth, count: count + countOf(row), bytes: bytes + sizeOf(row) };
}

/** The number of transitions that a row stands for. */
export function countOf({ origin }: Row): number {
  return origin === "restored" ? 0 : 1;
}
