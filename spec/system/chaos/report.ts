import type { Acknowledgements } from "../../../lib/cli/check/writes.js";
import type { Style } from "../../../lib/cli/terminal.js";
import { count } from "../../../lib/events/words.js";
import type { Workload } from "./comparisons.js";
import { type HandOverSummary, MARGIN_MS } from "./hand-overs.js";
import type { Rates } from "./pace.js";
import type { RemoteFaultKind } from "./remote-faults.js";
import type { FaultKind } from "./schedule.js";

/** The result of a run, as `--json` prints it. */
export interface ChaosReport {
  readonly seed: number;
  readonly nodes: number;
  readonly seconds: number;
  /** True if Ctrl-C ended the run early. */
  readonly isInterrupted: boolean;
  readonly steps: number;
  /** The calls a second that each workload has reached while all three ran without a pause. */
  readonly capacity: Rates<Workload>;
  readonly load: {
    readonly callsPerSecond: number;
    readonly answered: number;
    readonly refused: number;
    readonly unknown: number;
    readonly byOperation: Readonly<Record<string, number>>;
    readonly reasons: Readonly<Record<string, number>>;
    /** The number of commands that the sessions have repeated. */
    readonly resent: number;
  };
  readonly remotes: {
    readonly processes: number;
    readonly grants: number;
    /** The number of locks that ended before their holder released them, while its process lived. */
    readonly lost: number;
    readonly dispatches: number;
    readonly queries: number;
    /** The number of requests that have carried several queries. */
    readonly queryBatches: number;
    readonly faults: Readonly<Partial<Record<RemoteFaultKind, number>>>;
    readonly handOvers: HandOverSummary;
  };
  /** The kinds of faults that were planned. */
  readonly kinds: readonly FaultKind[];
  readonly faults: Readonly<Partial<Record<FaultKind, number>>>;
  /** Faults that were impossible when they were due. */
  readonly skipped: Readonly<Partial<Record<FaultKind, number>>>;
  /** The method that was used, for each fault that has several methods. */
  readonly means: Readonly<Partial<Record<FaultKind, string>>>;
  readonly failovers: Summary | null;
  readonly failoversByKind: Readonly<Partial<Record<FaultKind, Summary>>>;
  readonly failoverBuckets: Histogram["buckets"];
  readonly events: {
    readonly received: number;
    readonly runs: number;
    readonly gaps: number;
    readonly terms: number;
    readonly messagesRejected: number;
    readonly snapshotsInstalled: number;
  };
  /** At how many entries all members have found their states equal. */
  readonly equalVerdicts: Readonly<Record<Workload, number>>;
  /** The checks that passed at the end. */
  readonly verified: readonly string[];
  /** The guarantees that were broken, in sentences. Empty if every check has passed. */
  readonly problems: readonly string[];
}

const MAX_REASONS = 6;
const MAX_PROBLEMS = 20;

export function reportLines(report: ChaosReport, histogram: readonly string[], style: Style): string[] {
  const { load, remotes, events, failovers, failoversByKind, problems } = report;
  const row = (what: string, text: string): string => `  ${style("bold", what.padEnd(10))}  ${text}`;
  const reasons = Object.entries(load.reasons)
    .slice(0, MAX_REASONS)
    .map(([why, times]) => `${count(times)} × ${why}`);
  return [
    row(
      "load",
      `${count(Math.round(load.callsPerSecond))} calls a second: ${count(load.answered)} answered, ${count(load.refused)} refused, ${count(load.unknown)} with an unknown outcome`,
    ),
    ...(reasons.length === 0 ? [] : [row("", reasons.join(", "))]),
    row("faults", countsText(report.faults)),
    ...Object.entries(report.means).map(([kind, means]) => row("", `${kind} with ${means}`)),
    ...(Object.keys(report.skipped).length === 0
      ? []
      : [row("", `impossible when due: ${countsText(report.skipped)}`)]),
    ...(untried(report).length === 0
      ? []
      : [row("", `no time for ${untried(report).join(", ")}; a round has each kind once`)]),
    ...operationLines(load.byOperation).map((line, i) => row(i === 0 ? "calls" : "", line)),
    row("", `sessions repeated ${count(load.resent)} commands`),
    ...(remotes.processes === 0
      ? []
      : [
          row(
            "remotes",
            `${count(remotes.dispatches)} dispatches answered, ${count(remotes.grants)} locks granted, ${count(remotes.lost)} of them lost`,
          ),
          row("", countsText(remotes.faults)),
          row("", handOversText(remotes.handOvers)),
        ]),
    row(
      "failovers",
      failovers === null
        ? "none"
        : `${failovers.count}: median ${failovers.medianMs} ms, 95 % within ${failovers.p95Ms} ms, longest ${failovers.maxMs} ms`,
    ),
    ...histogram.map((line) => row("", line)),
    ...Object.entries(failoversByKind).map(([kind, summary]) =>
      row("", `${kind.padEnd(16)}  ${summary.count} ×, median ${summary.medianMs} ms, longest ${summary.maxMs} ms`),
    ),
    row(
      "events",
      `${count(events.received)} received in ${events.runs} runs, ${events.terms} terms with a leader; gaps: ${events.gaps}`,
    ),
    row(
      "compared",
      `${count(report.equalVerdicts.keys)} equal verdicts on the keys, ${count(report.equalVerdicts.store)} on the store, ${count(report.equalVerdicts.database)} on the database`,
    ),
    ...report.verified.map((text) => row("verified", text)),
    ...problems.slice(0, MAX_PROBLEMS).map((problem) => row(style("bad", "problem"), problem)),
    ...(problems.length > MAX_PROBLEMS ? [row("", `… and ${problems.length - MAX_PROBLEMS} more`)] : []),
    verdictLine(report, style),
  ];
}

export function capacityText({ keys, store, database }: ChaosReport["capacity"]): string {
  const whole = (rate: number): string => count(Math.round(rate));
  return `${whole(keys)} calls a second on the keys, ${whole(store)} on the store and ${whole(database)} on the database`;
}

function untried({ kinds, faults, skipped }: ChaosReport): FaultKind[] {
  return kinds.filter((kind) => faults[kind] === undefined && skipped[kind] === undefined);
}

/** `1,234 × get (30 refused, 2 unknown)`: a line for each operation, from counts by operation and outcome. */
function operationLines(byOperation: Readonly<Record<string, number>>): string[] {
  const operations = [...new Set(Object.keys(byOperation).map((name) => name.split(" ")[0] ?? ""))];
  const of = (operation: string, outcome: string): number => byOperation[`${operation} ${outcome}`] ?? 0;
  return operations.map(
    (each) =>
      `${count(of(each, "answered"))} × ${each} (${count(of(each, "refused"))} refused, ${count(of(each, "unknown"))} unknown)`,
  );
}

function verdictLine({ problems, seconds, seed, nodes, steps, isInterrupted }: ChaosReport, style: Style): string {
  const what = `${steps} steps in ${seconds.toFixed(0)} s, ${nodes} processes, seed ${seed}${isInterrupted ? ", interrupted" : ""}`;
  return problems.length === 0
    ? `${style("good", "ok")}: ${what}`
    : `${style("bad", "failed")}: ${problems.length} problems; ${what}`;
}

function countsText(counts: Readonly<Partial<Record<string, number>>>): string {
  const entries = Object.entries(counts);
  return entries.length === 0 ? "none" : entries.map(([kind, count]) => `${count ?? 0} × ${kind}`).join(", ");
}

/** Upper bounds of all but the last bucket, in milliseconds. */
const BOUNDS = [250, 500, 1000, 2000, 4000, 8000, 16_000];
const BAR_WIDTH = 30;

/** Statistics of durations, in whole milliseconds. */
interface Summary {
  readonly count: number;
  readonly minMs: number;
  readonly medianMs: number;
  readonly p95Ms: number;
  readonly maxMs: number;
}

/** Counts durations by range. There are few durations, so the histogram stores all of them. */
export class Histogram {
  readonly #values: number[] = [];

  add(ms: number): void {
    this.#values.push(ms);
  }

  get count(): number {
    return this.#values.length;
  }

  /** The smallest value that is at least as large as this share of all values; null if there are no values. */
  quantile(share: number): number | null {
    const sorted = this.#values.toSorted((a, b) => a - b);
    return sorted[Math.max(0, Math.ceil(share * sorted.length) - 1)] ?? null;
  }

  /** Null when there is no value. */
  get summary(): Summary | null {
    if (this.#values.length === 0) return null;
    const at = (share: number): number => Math.round(this.quantile(share) ?? 0);
    return { count: this.count, minMs: at(0), medianMs: at(0.5), p95Ms: at(0.95), maxMs: at(1) };
  }

  get buckets(): readonly { readonly label: string; readonly count: number }[] {
    return [...BOUNDS, Infinity].map((bound, i, bounds) => {
      const above = bounds[i - 1] ?? -Infinity;
      const label = bound === Infinity ? `> ${text(above)}` : `≤ ${text(bound)}`;
      return { label, count: this.#values.filter((value) => value > above && value <= bound).length };
    });
  }

  /** A line for each bucket, up to the last one with a value. */
  get lines(): readonly string[] {
    const { buckets } = this;
    const last = buckets.findLastIndex(({ count }) => count > 0);
    const most = Math.max(1, ...buckets.map(({ count }) => count));
    return buckets
      .slice(0, last + 1)
      .map(
        ({ label, count }) =>
          `${label.padStart(9)}  ${"█".repeat(Math.ceil((count / most) * BAR_WIDTH)).padEnd(BAR_WIDTH)}  ${count}`,
      );
  }
}

function text(ms: number): string {
  return ms < 1000 ? `${ms} ms` : `${ms / 1000} s`;
}

/** Measures failovers: the time from a fault that hits the leader to the first acknowledgement of a later write. */
export class Failovers {
  readonly histogram = new Histogram();
  readonly #byKind = new Map<FaultKind, Histogram>();
  readonly #acknowledgements: Acknowledgements;
  readonly #now: () => number;

  constructor(acknowledgements: Acknowledgements, now: () => number) {
    this.#acknowledgements = acknowledgements;
    this.#now = now;
  }

  /** Starts a measurement, because the leader can't lead any more. */
  hit(kind: FaultKind): void {
    const hitAt = this.#now();
    void this.#acknowledgements.sentAfter(hitAt).then((acknowledgedAt) => this.#add(kind, acknowledgedAt - hitAt));
  }

  get byKind(): Readonly<Partial<Record<FaultKind, Summary>>> {
    return Object.fromEntries(
      [...this.#byKind].flatMap(([kind, { summary }]) => (summary === null ? [] : [[kind, summary]])),
    );
  }

  #add(kind: FaultKind, ms: number): void {
    this.histogram.add(ms);
    const ofKind = this.#byKind.get(kind) ?? new Histogram();
    this.#byKind.set(kind, ofKind);
    ofKind.add(ms);
  }
}

function handOversText({ count: all, excused, slowestBeyondTtlMs, slow }: HandOverSummary): string {
  const slowest =
    slowestBeyondTtlMs === null
      ? ""
      : `; the slowest without a fault took its TTL ${slowestBeyondTtlMs < 0 ? "−" : "+"} ${Math.abs(slowestBeyondTtlMs)} ms`;
  return `${count(all)} hand-overs; more than ${MARGIN_MS} ms beyond the TTL: ${excused} with a fault, ${slow.length} without${slowest}`;
}
