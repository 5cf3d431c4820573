import { distinctUntilChanged, map, takeWhile, tap } from "rxjs";
import { RaftError } from "../../base/errors.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import type { LiveValue, RaftMetrics } from "../../events/metrics.js";

/** A follower logs its `initial` if the leader has not done so within this time. The leader may have a higher version. */
const FOLLOWER_WAIT_MS = 1_000;
const ATTEMPT_MS = 3_000;

interface InitialStateWriterParts {
  readonly metrics: LiveValue<RaftMetrics>;
  readonly clock: Clock;
  /** True if no action may come before `initial`, because the state's version would be unknown. */
  readonly isRequired: boolean;
  /** Proposes this node's `initial`. */
  readonly propose: (limits: Limits, isLeader: boolean) => Promise<void>;
  /** Called when `holdsActions` may have changed. */
  readonly onChange: () => void;
  readonly onError: (error: unknown) => void;
}

/**
 * Gets `initial` into the log of a new cluster, before its first action. If that fails, the actions go first, and the
 * cluster logs its state later, as an older one does.
 */
export class InitialStateWriter {
  /** Aborts once an action or `initial` has been applied, or the node has ended. No attempt may raise a version then. */
  private readonly over = new AbortController();
  private hasFailed = false;
  private isAttempting = false;
  private cancelTimer = (): void => undefined;

  constructor(private readonly parts: InitialStateWriterParts) {
    parts.metrics
      .pipe(
        takeWhile(() => !this.isOver),
        tap(parts.onChange),
        map((metrics) => this.roleIn(metrics)),
        distinctUntilChanged(),
      )
      .subscribe({ next: (role) => this.plan(role), error: () => this.end(), complete: () => this.end() });
  }

  /** Without a leader, a call should get its usual error. */
  get holdsActions(): boolean {
    if (this.isOver) return false;
    const { leaderId } = this.parts.metrics.value;
    if (this.parts.isRequired) return true;
    return leaderId !== null && !this.hasFailed;
  }

  end(): void {
    this.over.abort(null); // the stack of the default reason would keep the current state in memory
    this.cancelTimer();
  }

  private get isOver(): boolean {
    return this.over.signal.aborted;
  }

  private roleIn({ leaderId, leadership, applied }: RaftMetrics): "leader" | "follower" | null {
    if (leaderId === null) return null;
    return leadership !== null && applied.index >= leadership.noopIndex ? "leader" : "follower";
  }

  private plan(role: "leader" | "follower" | null, delayMs = role === "leader" ? 0 : FOLLOWER_WAIT_MS): void {
    this.cancelTimer();
    if (role === null || this.isOver) return;
    if (delayMs === 0) void this.attempt(true);
    else this.cancelTimer = this.parts.clock.schedule(delayMs, () => void this.attempt(role === "leader"));
  }

  private async attempt(isLeader: boolean): Promise<void> {
    const { clock, metrics, onChange, onError, propose } = this.parts;
    if (this.isAttempting) return;
    this.isAttempting = true;
    try {
      await propose(limitsOf("propose", { signal: this.over.signal }, ATTEMPT_MS, clock), isLeader);
    } catch (error) {
      if (error === this.over.signal.reason) return;
      // The node's events and the first action tell what is wrong.
      if (!(error instanceof RaftError)) onError(error);
      this.hasFailed = true;
      onChange();
    }
    this.isAttempting = false;
    this.plan(this.roleIn(metrics.value), FOLLOWER_WAIT_MS);
  }
}
