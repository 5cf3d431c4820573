import type { NodeId } from "../../core/entry.js";
import type { RaftEvent } from "../../core/events.js";
import { must } from "../invariants.js";

type Kind = RaftEvent["type"];

/** For each event that ends something, the event that begins it. Leaderships and replication have stricter checks. */
const BEGUN_BY: Readonly<Partial<Record<Kind, Kind>>> = {
  PreVoteConcluded: "PreVoteStarted",
  ElectionWon: "ElectionStarted",
  ElectionLost: "ElectionStarted",
  ElectionsResumed: "ElectionsPaused",
  LeadershipTransferEnded: "LeadershipTransferStarted",
  NodeFit: "NodeUnfit",
  PeerRecovered: "PeerUnreachable",
  SnapshotSaved: "SnapshotStarted",
  SnapshotInstalled: "SnapshotReceived",
  StorageFreed: "StorageFull",
  JobEnded: "JobStarted",
};
const BEGINNINGS: ReadonlySet<Kind> = new Set(Object.values(BEGUN_BY));

/** Checks that every event that ends something follows the one that began it, in one run of a node. */
export class EventPairs {
  readonly #begun = new Map<string, number>();

  /** @throws {InvariantViolation} */
  take(id: NodeId, event: RaftEvent): void {
    const beginning = BEGUN_BY[event.type];
    if (beginning === undefined && !BEGINNINGS.has(event.type)) return;
    const key = `${beginning ?? event.type} ${subjectOf(event)}`;
    const open = (this.#begun.get(key) ?? 0) + (beginning === undefined ? 1 : -1);
    must(open >= 0, "an end follows its beginning", () => `${id}: ${event.type} without an earlier ${key}`);
    this.#begun.set(key, open);
  }
}

function subjectOf(event: RaftEvent): string {
  if ("peer" in event) return `of ${event.peer}`;
  if ("name" in event) return `of ${event.name}`;
  return "last" in event ? `at ${event.last.index}` : "of this node";
}
