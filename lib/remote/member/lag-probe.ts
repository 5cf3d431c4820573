import { withoutContext } from "../../base/async-context.js";
import { OverloadedError } from "../../base/errors.js";
import type { CoordinationService } from "../../store/coordination/coordination-service.js";

/** The pause after a read that has succeeded, and the time limit of a read. */
const READ_MS = 5_000;
const BEHIND_MS = 30_000;

/**
 * Finds out whether the entries reach this member in time. A follower's commit index never exceeds its own log, so only
 * a linearizable read shows what it lacks. An overload doesn't count, because a client would find no better member.
 */
export class LagProbe {
  private calledAt = -Infinity;
  /** When the member was last known to have all entries. */
  private inStepAt = 0;
  private isReading = false;

  constructor(
    private readonly service: Pick<CoordinationService, "clock" | "node">,
    private readonly read: (options: { timeoutMs: number }) => Promise<unknown>,
  ) {}

  /** Reads only while it is called several times a second. */
  isBehind(): boolean {
    const { clock, node } = this.service;
    const { role, unfitReason } = node.metrics.value;
    const now = clock.now();
    const lags = unfitReason === "lagging" || unfitReason === "applicationBehind";
    if (role === "leader" || lags || now - this.calledAt > READ_MS) this.inStepAt = now;
    this.calledAt = now;
    if (!this.isReading && now - this.inStepAt >= READ_MS) void withoutContext(() => this.probe());
    return now - this.inStepAt >= BEHIND_MS;
  }

  private async probe(): Promise<void> {
    this.isReading = true;
    const isInStep = await this.read({ timeoutMs: READ_MS }).then(
      () => true,
      (error: unknown) => error instanceof OverloadedError,
    );
    this.isReading = false;
    if (isInStep) this.inStepAt = this.service.clock.now();
  }
}
