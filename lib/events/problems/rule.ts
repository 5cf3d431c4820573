import type { EventBodies, EventType } from "../../core/events.js";
import type { Problem } from "../../core/problem.js";
import type { RaftMetrics } from "../metrics.js";
import { describeUnfit } from "../text.js";

/**
 * One row of the table of problems. The fold finds a problem with `find` or `on`. If it takes a clock, or knowledge that
 * no event has, the part that knows tells the `ProblemReporter` instead.
 */
export interface Rule {
  readonly severity: Problem["severity"];
  /** `node`, `cluster`, or the name of the finding's value that is the subject, such as `peer`. */
  readonly subject: string;
  /** For the dashboard's headline. */
  readonly title: string;
  /** In these two, `<node>` stands for the node's id, and `<peer>` for the finding's value `peer`. */
  readonly message: string;
  readonly nextStep: string;
  /** For the reference: what the two sentences don't say, such as thresholds, and where the manual says more. */
  readonly about?: string;

  /** Judges the metrics. `JUDGED_AFTER` in `fold.ts` says when. */
  readonly find?: (metrics: Facts) => Verdict;
  /** Judges an event, unless `find` has a verdict. The metrics include the event. */
  readonly on?: { readonly [K in EventType]?: (event: EventBodies[K], metrics: Facts) => Verdict };

  /**
   * For grouped alerts: the problem can follow from one of the same subject with a lower rank. A problem that is critical,
   * or has `blocksCalls`, `stopsCalls` or `costsVote`, has rank 1 by default. Any other neither explains nor follows.
   */
  readonly causeRank?: number;
  /** No member lists it. Only `joinProblems` does. */
  readonly isJoined?: true;
  /** A reported problem is listed only once it has lasted this long. */
  readonly afterMs?: number;
  /** A reported problem ends this long after its last report. */
  readonly lastsMs?: number;
  /** A reported problem begins with this process warning. */
  readonly warning?: `RXRAFT_${string}`;

  /** The reason of `/readyz`, which anybody may read; null if the node is ready in spite of the problem. */
  readonly unready?: (metrics: Facts) => string | null;
  /** The problem explains why calls time out on its node, so their errors quote it. Clients may read those. */
  readonly blocksCalls?: true;
  /** Its subject can't answer calls. If that is true of all members, the cluster is unavailable. */
  readonly stopsCalls?: true;
  /** Its subject doesn't count towards a majority. */
  readonly costsVote?: true;
  /** The exception to `costsVote`, from the metrics of the subject. */
  readonly keepsVote?: (metrics: Facts) => boolean;
}

/** The metrics without the parts that the fold builds only for a reader. */
export type Facts = Omit<RaftMetrics, "replication" | "pendingProposals">;

/** The values for a rule's sentences. Never an age, a timer's name, a path of the state or an error's text. */
export type Finding = Readonly<Record<string, string>>;

/** All problems of one code. True is one finding without values. Undefined leaves them as they are. */
export type Verdict = readonly Finding[] | boolean | undefined;

/** The title of the problems that only cost the cluster its margin. */
export const WEAKENED = "Working, but weakened";

/** An `unready` for the causes of unfitness. A sole voter stays fit, because no other member could do its work. */
export function whileUnfit(metrics: Facts): string | null {
  return metrics.unfitReason ? `the node is ${describeUnfit(metrics.unfitReason, metrics)}` : null;
}
