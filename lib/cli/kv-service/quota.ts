import type { Subscription } from "rxjs";
import type { NodeInternals } from "../../events/internals.js";
import { NEAR_LIMIT } from "../../events/problems/application-rules.js";
import { HttpProblem } from "../../ops/http/exchange.js";
import { overloaded } from "../../ops/http/limits.js";
import type { Reading } from "../../ops/telemetry/instruments.js";
import { maxHeapBytes, maxMemoryBytes } from "../../sqlite/base/heap-limit.js";
import { footprintOf, type KvMachine } from "./kv-machine.js";

/**
 * Refuses the puts that would make the store too large for this node's memory.
 *
 * The node that receives a put decides, before it proposes. The state machine applies whatever is committed, so members
 * with different quotas, or with none, keep equal stores. In return, the store can pass the quota by the puts that are
 * in progress on other nodes.
 */
export class Quota {
  /** The most that the puts in progress on this node can add to the store. */
  #reservedBytes = 0;
  #refusals = 0;

  readonly readings: readonly Reading[] = [
    {
      type: "gauge",
      name: "kv.used",
      unit: "By",
      help: "The size of the store, as the quota counts it.",
      read: () => [[this.machine.footprint]],
    },
    { type: "gauge", name: "kv.quota", unit: "By", help: "The quota of this node.", read: () => [[this.bytes]] },
    {
      type: "counter",
      name: "kv.quota_refusals",
      unit: "{put}",
      help: "Puts that the node has refused at its quota.",
      read: () => [[this.#refusals]],
    },
  ];

  /** Null while the default still follows the size of the store. */
  #bytes: number | null;

  /** @param givenBytes is followed exactly. */
  constructor(
    private readonly machine: KvMachine,
    givenBytes?: number,
    private readonly defaultBytes = givenBytes ?? defaultQuotaBytes(),
  ) {
    this.#bytes = givenBytes ?? null;
  }

  /**
   * The default grows in fixed steps until it holds the store that the node has found. With a share of that store on top
   * instead, every restart of a full node would raise its quota.
   */
  get bytes(): number {
    if (this.#bytes !== null) return this.#bytes;
    let bytes = this.defaultBytes;
    while (bytes < this.machine.footprint) bytes = Math.ceil(bytes * STEP);
    return bytes;
  }

  /** Fixes the quota. Call it once the node has caught up after its start. Returns a warning, or null. */
  settle(): string | null {
    const bytes = (this.#bytes = this.bytes);
    const { footprint } = this.machine;
    if (bytes > this.defaultBytes)
      return `the store uses ${footprint} bytes, more than the default quota of ${this.defaultBytes} that suits this node's memory, so its quota is ${bytes}; give the node more memory, or set --quota-mib`;
    if (footprint < NEAR_LIMIT.begins * bytes) return null;
    return `the store uses ${footprint} bytes of its quota of ${bytes}, beyond which puts are refused; delete keys, or restart the nodes with a higher --quota-mib`;
  }

  /** Raises and ends the problem `quotaNearLimit`. Call it after `settle`. */
  watch({ stream, problems }: Pick<NodeInternals, "stream" | "problems">): Subscription {
    let isNear = false;
    const review = (): void => {
      const wasNear = isNear;
      isNear = this.machine.footprint > this.bytes * (wasNear ? NEAR_LIMIT.ends : NEAR_LIMIT.begins);
      if (isNear === wasNear) return;
      if (isNear) problems.raise("quotaNearLimit");
      else problems.clear("quotaNearLimit");
    };
    review();
    return stream.published.subscribe(review);
  }

  /**
   * Reserves room for a put. Pass the result to `release` when the put has ended. A put that does not enlarge the store
   * always gets room.
   * @throws {HttpProblem} 507 if the put does not fit; 503 if that depends on the puts in progress.
   */
  reserve(key: string, value: Uint8Array, hasTtl = false): number {
    const room = this.bytes - this.machine.footprint;
    let growth = footprintOf(key, value, hasTtl);
    // Far from the quota, a put need not look up the value that it replaces.
    if (growth > room - this.#reservedBytes) {
      growth -= this.machine.footprintAt(key);
      if (growth <= 0) return 0;
      if (growth > room) throw this.#refusal(growth);
      if (growth > room - this.#reservedBytes) throw overloaded("the puts in progress may use up the store's quota");
    }
    this.#reservedBytes += growth;
    return growth;
  }

  release(reservedBytes: number): void {
    this.#reservedBytes -= reservedBytes;
  }

  #refusal(growth: number): HttpProblem {
    this.#refusals += 1;
    return new HttpProblem(
      507,
      "quota_exceeded",
      `the store uses ${this.machine.footprint} bytes of its quota of ${this.bytes}, and this put needs ${growth} more; nothing was changed. Delete keys, or restart the nodes with a higher --quota-mib`,
    );
  }
}

const STEP = 1.5;

const MIB = 2 ** 20;
/** The heap that a node needs besides its store: 11 MiB when idle, plus its events, log entries and requests. */
const OWN_HEAP_BYTES = 64 * MIB;

/**
 * A node holds the store twice while it receives a snapshot, and needs memory for its queues and for garbage. Keys and
 * small values live in the heap, larger values outside of it, so both limits count. In the worst case, long keys
 * that V8 stores as UTF-16, a store takes 1.6 times its footprint from the heap.
 */
export function defaultQuotaBytes(heapBytes = maxHeapBytes(), memoryBytes = maxMemoryBytes()): number {
  return Math.max(MIB, Math.floor(Math.min((heapBytes - OWN_HEAP_BYTES) / 4, memoryBytes / 8)));
}
