import type { LogIndex } from "../core/entry.js";
import type { RaftEvent } from "../core/events.js";
import type { RaftNode } from "../node/raft-node.js";

/** Tells from a node's events whether its state machine is saving or restoring a snapshot. */
export class SnapshotWork {
  #isSaving = false;
  /** The last entry of the latest snapshot that has arrived whole. */
  #received: LogIndex = 0;

  constructor(private readonly node: Pick<RaftNode<never, never>, "events" | "metrics">) {
    node.events.subscribe({ next: (event) => this.#follow(event), error: () => undefined }); // the metrics show a failure
  }

  get isUnderWay(): boolean {
    const { runningState, applied } = this.node.metrics.value;
    return runningState === "running" && (this.#isSaving || applied.index < this.#received);
  }

  #follow(event: RaftEvent): void {
    const { type } = event;
    if (type === "SnapshotStarted") this.#isSaving = true;
    if (type === "SnapshotSaved" || type === "SnapshotFailed" || type === "SnapshotInstalled") this.#isSaving = false;
    if (type === "SnapshotReceived" && event.receivedBytes === event.bytes) this.#received = event.last.index;
  }
}
