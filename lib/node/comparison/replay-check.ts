import { DivergedError } from "../../base/errors.js";
import { voteResult } from "../../core/configuration.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { EventBodies } from "../../core/events.js";
import { describeDifference, describeRefusedReplay } from "../../events/comparison-text.js";
import type { SharedDigest } from "../engine/comparison/note.js";
import type { ReplayFinding } from "../engine/comparison/port.js";
import type { Context } from "./context.js";
import type { Verdict } from "./messages.js";
import type { StateSampler } from "./state-sampler.js";

/**
 * Compares the replay of a start with the digest that the previous run has stored, and decides what follows if they
 * differ. If that digest is binding, the member is *suspended*: it votes and stores entries, but serves nothing, until
 * the members that run show which case this is.
 *
 * - A majority serves without it, as in the rollout of an edited reducer. The member fails.
 * - A majority has a changed replay, as after a power cut with a reducer that reads the date. They all serve, and warn.
 * - Otherwise it stays suspended. A member with the right state serves, and needs its vote.
 */
export class ReplayCheck {
  /** The index at which the replay has missed the stored digest; null if it has not, or if that no longer counts. */
  changedAt: LogIndex | null = null;
  /** The state was the same as before the restart at this index. */
  equalAt: LogIndex = 0;
  isSuspended = false;

  constructor(
    private readonly context: Context,
    private readonly sampler: Pick<StateSampler, "digestAt">,
  ) {}

  /** True if a changed replay does more than warn. Only a reducer has migrations to take the place of an edit. */
  get guardsPast(): boolean {
    const { migrator, resolved } = this.context;
    return migrator?.isOfReducer === true && resolved.compare?.isLenient === false;
  }

  /** True if a changed replay no longer counts, because a snapshot or an entry has taken its place. */
  get isCovered(): boolean {
    const { fold, migrator } = this.context;
    return (
      this.changedAt !== null && Math.max(fold.current.snapshot.index, migrator?.replacedAt ?? 0) >= this.changedAt
    );
  }

  get difference(): EventBodies["StatesDiffer"] {
    const groups = [[this.context.resolved.core.id]];
    return { index: this.changedAt ?? 0, path: "state", groups, equalIndex: 0, isReplay: true };
  }

  /** Call it while the state machine stands at the digest's index. */
  async compare({ index, digest, rules, isBinding }: SharedDigest): Promise<ReplayFinding> {
    const own = await this.sampler.digestAt(index);
    if (own?.rules !== rules) return this.finding;
    if (own.digest === digest) this.equalAt = index;
    else {
      this.changedAt = index;
      this.isSuspended = isBinding === true && this.guardsPast;
    }
    return this.finding;
  }

  /** Call it after the replay. @throws {DivergedError} if it has changed, and the node is `strict`. */
  conclude(): ReplayFinding {
    const { core, compare } = this.context.resolved;
    if (this.isCovered) this.accept();
    if (this.changedAt === null || compare?.strict !== true) return this.finding;
    const problem = describeDifference(this.difference, core.id);
    throw new DivergedError(`${problem}. With \`compare: { strict: true }\`, the node does not start before that`);
  }

  /** Call it when the final state at `index` has taken the place of the replay. */
  noteKept(index: LogIndex): void {
    this.equalAt = index;
    this.context.migrator?.forgetReplay?.();
    this.accept();
  }

  accept(): void {
    this.changedAt = null;
    this.isSuspended = false;
  }

  /**
   * Ends the suspension, or returns the error with which the member must fail, or does neither. Only members that have answered
   * count: one that has failed with the same edit must not let the next one through.
   */
  judge({ comparison: { changedReplays, outvoted }, heard, versions = {} }: Verdict): DivergedError | null {
    const { core } = this.context.resolved;
    const others = heard.members.filter((id) => id !== core.id);
    const serving = others.filter((id) => !changedReplays.includes(id) && !outvoted.includes(id));
    this.releaseIfMajority(others.filter((id) => changedReplays.includes(id)));
    if (!this.isMajority(serving)) return null;
    const oldVersion = Math.max(...serving.map((id) => versions[id] ?? core.versions?.machine ?? 0));
    return new DivergedError(describeRefusedReplay(core.id, this.difference.index, serving, oldVersion));
  }

  /** @param changed the other members whose replay has changed. */
  releaseIfMajority(changed: readonly NodeId[]): void {
    if (this.isMajority([this.context.resolved.core.id, ...changed])) this.isSuspended = false;
  }

  private isMajority(ids: readonly NodeId[]): boolean {
    return voteResult(this.context.fold.current.membership.effective, (id) => ids.includes(id)) === "won";
  }

  private get finding(): ReplayFinding {
    if (this.changedAt === null) return "unchanged";
    return this.isSuspended ? "contradictory" : "changed";
  }
}
