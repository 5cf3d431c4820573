import type { BodyOf } from "../../../lib/events/metrics-rules.js";
import type { EventType, RaftEvent } from "../../../lib/index.js";
import { body } from "../../support/events.js";

export const START_MS = 1_700_000_000_000;

/** Writes the events of the nodes a, b and c by hand, for exact times. At first, a leads in term 1. */
export class ScriptedCluster {
  readonly events: RaftEvent[] = [];
  readonly #seqs = new Map<string, number>();
  readonly #runs = new Map<string, number>();
  #term = 0;
  #index = 0;

  constructor(public timeMs = START_MS) {
    for (const node of "abc") this.emit(node, "NodeStarted");
    this.timeMs += 1000;
    this.elect("a", "bc");
  }

  emit<K extends EventType>(nodeId: string, type: K, fields: Partial<BodyOf<K>> = {}): RaftEvent {
    const seq = (this.#seqs.get(nodeId) ?? 0) + 1;
    this.#seqs.set(nodeId, seq);
    const event = {
      ...body(type, { term: this.#term, ...fields }),
      nodeId,
      seq,
      runId: `run-${this.#runs.get(nodeId) ?? 1}`,
      at: this.timeMs - START_MS,
      wallTime: this.timeMs,
    };
    this.events.push(event);
    return event;
  }

  /** Begins the next run of a node, and returns its first event. */
  restart(nodeId: string): RaftEvent {
    this.#runs.set(nodeId, (this.#runs.get(nodeId) ?? 1) + 1);
    this.#seqs.delete(nodeId);
    return this.emit(nodeId, "NodeStarted");
  }

  elect(leaderId: string, followers: string): void {
    this.#term += 1;
    this.emit(leaderId, "TermAdvanced", { to: this.#term });
    this.emit(leaderId, "RoleChanged", { to: "leader", reason: "electionWon" });
    for (const node of leaderId + followers) this.emit(node, "NewLeader", { leaderId });
    for (const peer of followers) this.emit(leaderId, "ReplicationStarted", { peer });
  }

  /** Emits the 15 events of a write through a. */
  write(): void {
    const id = { index: ++this.#index, term: this.#term };
    for (const node of "abc") {
      this.emit(node, "LatestLog", { logId: id, first: id.index });
      this.emit(node, "EntriesPersisted", { through: id, ioMs: 2 });
      this.emit(node, "CommitAdvanced", { to: id });
      this.emit(node, "EntriesApplied", { to: id });
    }
    for (const peer of "bc") this.emit("a", "ReplicationProgressed", { peer, matched: id.index, next: id.index + 1 });
    this.emit("a", "ProposalsCommitted", { commitMs: 4 });
  }

  /** After 10 s, a is killed. 0.6 s later, b leads. */
  failOver(): this {
    this.timeMs += 10_000;
    for (const node of "bc") this.emit(node, "PeerUnreachable", { peer: "a", error: "connect ECONNREFUSED" });
    this.timeMs += 600;
    this.elect("b", "c");
    return this;
  }

  /** The events as `rxraft events --json` prints them. */
  get lines(): string {
    return this.events.map((event) => `${JSON.stringify(event)}\n`).join("");
  }
}

export const FAILOVER =
  "a, the leader, became unreachable (connection refused). b won the election for term 2 after 0.6 s without a leader.";
