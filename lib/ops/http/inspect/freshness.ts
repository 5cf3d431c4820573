import { defer, finalize, repeat, Subject, type Subscription } from "rxjs";
import { OverloadedError } from "../../../base/errors.js";
import type { Clock } from "../../../base/ports.js";
import { after } from "../../../base/waits.js";
import { NO_QUERY } from "../../../node/engine/calls/reads.js";
import type { OpsNode } from "../handler.js";

const CHECK_MS = 1_000;
const MAX_STALENESS_MS = 2 * CHECK_MS;
/** Outlasts an election. */
const READ_TIMEOUT_MS = 5_000;

/**
 * Knows whether a member keeps up with the cluster, by a linearizable read every second. The metrics can't tell: a
 * follower's commit index never exceeds its own log, and a learner still names a leader that it has lost.
 */
export class Freshness {
  /** Emits the error of each read that fails. The member may be missing transitions then. */
  readonly failures = new Subject<unknown>();
  #checkedAt = -Infinity;
  /** The member has applied all that was committed before this time. */
  #freshAt = -Infinity;

  constructor(
    private readonly node: Pick<OpsNode, "read" | "metrics">,
    private readonly clock: Clock,
  ) {}

  /** True if what the member applies now was committed at most `MAX_STALENESS_MS` ago. */
  get isFresh(): boolean {
    return this.clock.now() - this.#freshAt <= MAX_STALENESS_MS;
  }

  start(): Subscription {
    const pauseMs = (): number => Math.max(0, this.#checkedAt + CHECK_MS - this.clock.now());
    const ended = new AbortController();
    return defer(() => this.#check(ended.signal))
      .pipe(
        repeat({ delay: () => after(pauseMs(), this.clock) }),
        finalize(() => ended.abort()),
      )
      .subscribe();
  }

  async #check(signal: AbortSignal): Promise<void> {
    this.#checkedAt = this.clock.now();
    try {
      await this.node.read(NO_QUERY as never, { timeoutMs: READ_TIMEOUT_MS, signal });
      this.#freshAt = this.#checkedAt;
    } catch (error) {
      const isQueueFull = error instanceof OverloadedError && error.resource === "maxPendingReads";
      if (!isQueueFull && !signal.aborted) this.failures.next(error); // a full queue says nothing of the leader
    }
  }
}
