import type { Comparable } from "../../base/comparable.js";
import type { Clock } from "../../base/ports.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Comparison } from "../../core/events.js";
import type { CommandPattern } from "../engine/calls/migration-hold.js";
import type { ComparisonOrder } from "../engine/comparison/port.js";
import type { ResolvedOptions } from "../engine/options.js";
import type { MetricsFold } from "../../events/metrics-fold.js";
import type { ProblemReporter } from "../../events/problems/reporter.js";
import type { Delay, Message, MessageCodec, Verdict } from "./messages.js";

/** What the parts of a node's comparison share. */
export interface Context {
  readonly id: NodeId;
  readonly resolved: ResolvedOptions;
  /** Changes with each start, unlike a `runId` that the application has chosen. */
  readonly run: string;
  readonly clock: Clock;
  readonly fold: Pick<MetricsFold, "current" | "snapshot">;
  readonly codec: MessageCodec;
  readonly comparable: Comparable;
  readonly order: (order: ComparisonOrder) => void;
  readonly send: (to: readonly NodeId[], message: Message) => void;
  readonly problems: Pick<ProblemReporter, "raise" | "clear">;
  /** Makes the node fail. */
  readonly fail: (error: Error) => void;
  /** Gets an exception that no part expects. */
  readonly onError: (error: unknown) => void;
  /** Null unless the node runs a store. */
  migrator: Migrator | null;
}

/** Changes the state of a store other than by actions. It depends on the members being equal, so it acts after checks. */
export interface Migrator {
  /** See `CheckAnswer.migration`. */
  readonly newestMigration: number;
  /** True in a store of `openReplicated`. */
  readonly isOfReducer?: boolean;
  /** Only pages of the same version are compared. Default: the `version` of the program. */
  readonly pageVersion?: number;
  /** True if it needs checks, even on a node that compares nothing. */
  readonly hasWork: boolean;
  /** The commands that pass a trial; undefined while no trial can come. */
  readonly renewals?: readonly CommandPattern[] | undefined;
  /** See `VerdictSummary.needsSnapshot`. */
  readonly needsSnapshot: boolean;
  /** The entry that has replaced the whole state in this run; 0 for none. The replay before it no longer matters. */
  readonly replacedAt: LogIndex;
  /** The latest action of this run for which the reducer has read a `now` that the log lacks; 0 for none. */
  readonly timelessAt?: LogIndex;
  /**
   * Shows the state after a migration. In a trial, 0 leaves it as it is; null is for a check.
   * @throws if the migration does, or if the state is known to be wrong.
   */
  comparableAfter(migration: number | null): Comparable;
  /** Called when the state of the previous stop has taken the place of the replay. */
  forgetReplay?(): void;
  /** Called with the first verdict of this run that has heard this member. */
  noteFirstVerdict?(verdict: Verdict): void;
  /** Called with each verdict, on every member. */
  noteDelay?(delay: Delay | null): void;
  /** Called on the leader after all pages are checked. Resolves with the reason why a migration waits, if one does. */
  act(lead: Lead): Promise<Delay | null>;
}

/** What a leader knows after it has checked all pages, and what it can do. */
export interface Lead {
  readonly comparison: Omit<Comparison, "time">;
  /** The members that have not answered. */
  readonly silent: readonly NodeId[];
  /** Says which member knows that its state is wrong, and why. */
  readonly problem: string | null;
  /** True if a member can't show its state, or has `compare: false`. */
  readonly isIncomparable: boolean;
  /** The newest migration of each member that has answered. */
  readonly migrations: ReadonlyMap<NodeId, number>;
  /** Stands for the runs of all members, so it changes when one restarts. */
  readonly runs: string;
  /** The previous result of `act`, maybe on an earlier leader. */
  readonly delay: Delay | null;
  /**
   * Holds back all commands but renewals while every member tries the migration. If no results differ, the command
   * enters the log before them.
   */
  tryAndAppend(migration: number, commandOf: () => Uint8Array): Promise<TrialFailure | null>;
  /** Checks again after a rest, even if the log has not grown. */
  checkAgain(): void;
}

export interface TrialFailure {
  readonly reason: "threw" | "differs" | "timedOut";
  readonly detail: string;
}
