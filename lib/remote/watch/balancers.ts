import { defer, type Observable, type ObservableInput, retry, throwError, timer } from "rxjs";
import type { NodeId } from "../../core/entry.js";
import { Refusal } from "./refusal.js";

/** A random balancer of three nodes picks the same wrong one this often in 1 of 3,000 searches. */
const MAX_MISSES_AT_ONE_NODE = 8;
/** A random balancer of seven nodes misses one of them this often in 1 of 20,000 searches. */
const MAX_MISSES = 64;
/** The pause is random, or concurrent searches would keep step with a round robin, and each would always miss. */
const MAX_PAUSE_MS = 100;

/** Adds the parameter with which every other node refuses the request. */
export function addressedTo(node: NodeId, path: string): string {
  return `${path}${path.includes("?") ? "&" : "?"}node=${encodeURIComponent(node)}`;
}

/** A request has not met the node that it names, and has had no effect. */
export class WrongNodeError extends Refusal {
  /** @param sender the node that has answered; null if a proxy has found none for a read. */
  constructor(
    message: string,
    readonly sender: NodeId | null,
  ) {
    super(message, 409);
  }
}

/** Learns which URLs lead to several nodes, and reaches a certain node through them. */
export class Balancers {
  readonly #seen = new Map<string, { readonly sender: NodeId; readonly changes: number }>();

  /** One change proves nothing: a node may have been replaced. */
  has(url: string): boolean {
    return (this.#seen.get(url)?.changes ?? 0) > 1;
  }

  note(url: string, sender: NodeId): void {
    const last = this.#seen.get(url);
    if (last?.sender !== sender) this.#seen.set(url, { sender, changes: last === undefined ? 0 : last.changes + 1 });
  }

  /** Repeats a request while it fails with a `WrongNodeError`, until the node is unlikely to be behind the URL. */
  reach<T>(url: string, request: () => ObservableInput<T>, timeoutMs = Infinity): Observable<T> {
    const deadline = performance.now() + timeoutMs;
    const senders = new Set<NodeId | null>();
    const delay = (error: unknown, misses: number): Observable<unknown> => {
      if (!(error instanceof WrongNodeError)) return throwError(() => error);
      if (error.sender !== null) this.note(url, error.sender);
      const maxMisses = senders.add(error.sender).size > 1 || this.has(url) ? MAX_MISSES : MAX_MISSES_AT_ONE_NODE;
      if (misses >= maxMisses || performance.now() >= deadline) return throwError(() => error);
      return timer(Math.random() * Math.min(MAX_PAUSE_MS, 5 * misses));
    };
    return defer(request).pipe(retry({ delay }));
  }
}
