import type { NodeInternals } from "../../events/internals.js";
import { redacted } from "../text/redacted.js";

const WARNING_MS = 500;
const PROBLEM_MS = 2_000;
/** In each period, a member names at most so many statements, and each of them once. */
const PERIOD = { ms: 600_000, maxWarnings: 20 };

type Kind = "statement" | "transaction";
type Text = string | readonly string[];
type TimedNode = Pick<NodeInternals, "clock" | "problems" | "stream" | "warn">;

/**
 * Times the application's SQL, and names what has blocked the member.
 *
 * This covers transactions, reads, queries and plain SQL, but no migrations. The text has no values, literals or
 * comments.
 */
export class SlowStatements {
  private node: TimedNode | null = null;
  private readonly named = new Set<string>();
  private periodEndsAt = -Infinity;
  /** The sum for all slow work so far. */
  private slowMs = 0;

  /** Nothing is timed before this call. */
  reportTo(node: TimedNode): void {
    this.node = node;
  }

  /** @param text of a statement, whole or as a template; or the name of a transaction. */
  time<T>(kind: Kind, text: Text, work: () => T): T {
    const { now, slowMs } = this;
    try {
      return work();
    } finally {
      this.noteEnd(kind, text, now, slowMs);
    }
  }

  /** With `noteEnd`, this times the statements of a write without allocating a closure for each. */
  get now(): number {
    return this.node?.clock.now() ?? 0;
  }

  noteEnd(kind: Kind, text: Text, startedAt: number, slowMsAtStart = this.slowMs): void {
    const { node, now } = this;
    const ms = now - startedAt;
    if (node === null || ms < WARNING_MS) return;
    const { runningState, nodeId } = node.stream.fold.current;
    if (runningState !== "running") return;
    if (ms >= PROBLEM_MS) node.problems.raise("slowStatement");
    // A transaction is named only if its slow statements don't explain its time.
    const unexplainedMs = ms - (this.slowMs - slowMsAtStart);
    this.slowMs = slowMsAtStart + ms;
    const whole = [text].flat().join("?");
    const name = kind === "statement" ? redacted(whole) : whole;
    if (unexplainedMs >= WARNING_MS && this.admit(name, now))
      node.warn(
        "RXRAFT_SLOW_STATEMENT",
        `a ${kind} has blocked ${nodeId} for ${Math.round(ms)} ms, so add an index or split the work: ${name}`,
      );
  }

  private admit(name: string, now: number): boolean {
    if (now >= this.periodEndsAt) {
      this.periodEndsAt = now + PERIOD.ms;
      this.named.clear();
    }
    if (this.named.has(name) || this.named.size >= PERIOD.maxWarnings) return false;
    this.named.add(name);
    return true;
  }
}
