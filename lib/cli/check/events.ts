import type { TailItem } from "../event-tail.js";

/** The received events of one run of a node. */
export interface RunRecord {
  readonly runId: string;
  /** The last `seq` seen. */
  readonly last: number;
  /** The kind of the last event. */
  readonly lastType: string;
}

/**
 * Checks that the events of each run are numbered 1, 2, 3, … without gaps or duplicates. The end of a run is not
 * checked, since a killed node can't send its last events.
 */
export class GapTracker {
  readonly #runs = new Map<string, RunRecord>();
  /** Gaps and duplicates, in sentences. */
  readonly problems: string[] = [];
  received = 0;

  constructor(readonly nodeId: string) {}

  accept(item: TailItem): void {
    const { runId, type } = item;
    const seq = item.type === "EventsMissed" ? item.to : item.seq;
    const last = this.#runs.get(runId)?.last ?? 0;
    if (type === "EventsMissed")
      this.problems.push(`node ${this.nodeId}, run ${runId}: events ${last + 1}–${seq} were reported as missed`);
    else if (seq !== last + 1) this.problems.push(`node ${this.nodeId}, run ${runId}: event ${seq} came after ${last}`);
    if (type !== "EventsMissed") this.received += 1;
    this.#runs.set(runId, { runId, last: seq, lastType: type });
  }

  get runs(): readonly RunRecord[] {
    return [...this.#runs.values()];
  }

  /** The run that the latest event belongs to. */
  get latest(): RunRecord | null {
    return this.runs.at(-1) ?? null;
  }
}

/** Counts snapshots that were taken, sent and installed, according to the nodes' events. */
export class SnapshotWatch {
  saved = 0;
  /** The acknowledged snapshots, each with its sender, receiver and duration: `a → d in 12 ms`. */
  readonly sent: string[] = [];
  /** For each node, the last index of the first snapshot that it has installed. */
  readonly installed = new Map<string, number>();

  accept(item: TailItem): void {
    if (item.type === "SnapshotSaved") this.saved += 1;
    if (item.type === "SnapshotSent" && item.outcome === "acknowledged")
      this.sent.push(`${item.nodeId} → ${item.peer} in ${Math.round(item.ms)} ms`);
    if (item.type === "SnapshotInstalled" && !this.installed.has(item.nodeId))
      this.installed.set(item.nodeId, item.last.index);
  }
}
