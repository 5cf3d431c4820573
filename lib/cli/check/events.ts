import type { EventOf } from "../../core/events.js";
import type { SseMessage } from "../events-command.js";

/** The received events of one run of a node. */
export interface RunRecord {
  readonly nodeId: string;
  readonly runId: string;
  readonly received: number;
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
  readonly #runs = new Map<string, { received: number; last: number; lastType: string }>();
  /** Gaps and duplicates, in sentences. */
  readonly problems: string[] = [];
  received = 0;

  constructor(readonly nodeId: string) {}

  /** Processes one message of `/events`: its id, `runId:seq`, and its type. */
  accept(id: string, type: string): void {
    const at = id.lastIndexOf(":");
    const runId = id.slice(0, at);
    const seq = Number(id.slice(at + 1));
    const run = this.#runs.get(runId) ?? { received: 0, last: 0, lastType: "" };
    this.#runs.set(runId, run);
    if (type === "EventsMissed")
      this.problems.push(`node ${this.nodeId}, run ${runId}: events ${run.last + 1}–${seq} were reported as missed`);
    else if (seq !== run.last + 1)
      this.problems.push(`node ${this.nodeId}, run ${runId}: event ${seq} came after ${run.last}`);
    if (type !== "EventsMissed") {
      run.received += 1;
      this.received += 1;
    }
    run.last = seq;
    run.lastType = type;
  }

  get runs(): readonly RunRecord[] {
    return [...this.#runs].map(([runId, run]) => ({ nodeId: this.nodeId, runId, ...run }));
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
  /** The installed snapshots, each with its node and its last index. */
  readonly installed: { readonly node: string; readonly through: number }[] = [];

  accept({ event, data }: SseMessage): void {
    if (event === "SnapshotSaved") this.saved += 1;
    if (event === "SnapshotSent") {
      const { nodeId, peer, outcome, ms } = JSON.parse(data) as EventOf<"SnapshotSent">;
      if (outcome === "acknowledged") this.sent.push(`${nodeId} → ${peer} in ${Math.round(ms)} ms`);
    }
    if (event === "SnapshotInstalled") {
      const { nodeId, last } = JSON.parse(data) as EventOf<"SnapshotInstalled">;
      this.installed.push({ node: nodeId, through: last.index });
    }
  }

  installedOn(node: string): number | null {
    return this.installed.find((each) => each.node === node)?.through ?? null;
  }
}
