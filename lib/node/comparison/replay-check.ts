import { DivergedError } from "../../base/errors.js";
import { isQuorum, membersOf } from "../../core/configuration.js";
import { type LogIndex, type NodeId, ofNode } from "../../core/entry.js";
import type { EventBodies } from "../../core/events.js";
import { describeRefusedReplay } from "../../events/comparison-text.js";
import type { SharedDigest } from "../engine/comparison/note.js";
import type { ReplayFinding } from "../engine/comparison/port.js";
import type { Context } from "./context.js";
import type { Verdict } from "./messages.js";
import type { StateSampler } from "./state-sampler.js";

/**
 * Compares the replay of a start with the digest that the previous run has stored. If they differ, the member is
 * *suspended* for its whole run: it serves nothing, but votes and stores entries, because a member with the right state
 * may need it for a majority. It fails as soon as nobody does.
 *
 * With `strict: false`, the member serves the changed replay, and the digest stops being binding: neither code is refused
 * later. Once a majority has written on top of the new state, the old code would lose writes too. So its digest binds.
 */
export class ReplayCheck {
  /** The index at which the replay has missed the stored digest; null if it has not, or if that no longer counts. */
  changedAt: LogIndex | null = null;
  /** The state was the same as before the restart at this index. */
  equalAt: LogIndex = 0;
  /** The stored digest that the replay has missed; undefined unless this member is suspended. */
  missed: SharedDigest | undefined;
  /** The latest index at which this member has had the state of a majority. */
  agreedAt: LogIndex = 0;
  /** The digest that the replay has had at `changedAt`. */
  private replayed = "";

  constructor(
    private readonly context: Context,
    private readonly sampler: Pick<StateSampler, "digestAt">,
  ) {}

  get isSuspended(): boolean {
    return this.missed !== undefined;
  }

  /** True if a changed replay no longer counts, because a snapshot or an entry has taken its place. */
  get isCovered(): boolean {
    const { fold, migrator } = this.context;
    return (
      this.changedAt !== null && Math.max(fold.current.snapshot.index, migrator?.replacedAt ?? 0) >= this.changedAt
    );
  }

  get difference(): EventBodies["StatesDiffer"] {
    return { index: this.changedAt ?? 0, path: "state", groups: [[this.context.id]], equalIndex: 0, isReplay: true };
  }

  /** Call it while the state machine stands at the digest's index. */
  async compare(stored: SharedDigest): Promise<ReplayFinding> {
    const { index, digest, rules, isBinding } = stored;
    const own = await this.sampler.digestAt(index);
    if (own?.byRules[rules] === undefined) return this.finding;
    if (own.byRules[rules] === digest) this.equalAt = index;
    else {
      this.replayed = own.digest;
      this.changedAt = index;
      if (isBinding && this.context.resolved.compare?.strict === true) this.missed = stored;
    }
    return this.finding;
  }

  /** Call it after the replay. @throws {DivergedError} if this member is suspended and alone. */
  conclude(isAlone: boolean): ReplayFinding {
    if (this.isCovered) this.accept();
    if (this.isSuspended && isAlone) throw this.refusal([]);
    return this.finding;
  }

  /** Call it when the final state at `index` has taken the place of the replay. */
  noteKept(index: LogIndex): void {
    this.equalAt = index;
    this.context.migrator?.forgetReplay?.();
    this.accept();
  }

  accept(): void {
    this.changedAt = null;
    this.missed = undefined;
  }

  /**
   * A member that was down or empty has no digest of its own to miss. If it has the state of a suspended member, and was
   * not known to be right at that one's digest, it is suspended too. Its next start is checked against that digest.
   */
  shareSuspension({ missed: all = {} }: Verdict): void {
    const { id, fold, order, resolved } = this.context;
    const missed = ofNode(all, id);
    if (missed === undefined || this.isSuspended || resolved.compare?.strict !== true) return;
    if (Math.max(this.equalAt, this.agreedAt, fold.current.snapshot.index) >= missed.index) return;
    order({ type: "remember", digest: missed });
    this.changedAt = missed.index;
    this.missed = missed;
  }

  /**
   * Returns the error with which a suspended member must fail; null while its vote is needed. Only members that have
   * answered count: one that has failed with the same edit must not let the next one through.
   */
  judge({ comparison: { changedReplays, outvoted }, heard, versions = {} }: Verdict): DivergedError | null {
    const { effective } = this.context.fold.current.membership;
    const others = heard.members.filter((id) => id !== this.context.id);
    const serving = others.filter((id) => !changedReplays.includes(id) && !outvoted.includes(id));
    const isAlone = membersOf(effective).length === 1;
    return isAlone || isQuorum(effective, serving) ? this.refusal(serving, versions) : null;
  }

  /** True if this member serves a changed replay, has changed that state since, and a majority has the same result. */
  isBuiltOn({ digest }: SharedDigest, { comparison: { difference, unchecked }, heard }: Verdict): boolean {
    if (this.isSuspended || digest === this.replayed || difference !== null) return false;
    const equal = heard.members.filter((id) => !Object.hasOwn(unchecked, id));
    return equal.includes(this.context.id) && isQuorum(this.context.fold.current.membership.effective, equal);
  }

  private refusal(serving: readonly NodeId[], versions: Verdict["versions"] = {}): DivergedError {
    const { migrator, resolved } = this.context;
    const { id, versions: own } = resolved.core;
    const version =
      serving.length === 0 ? (own?.machine ?? 0) : Math.max(...serving.map((each) => versions[each] ?? 0));
    const isOfReducer = migrator?.isOfReducer === true;
    return new DivergedError(describeRefusedReplay(id, this.difference.index, serving, isOfReducer ? version : null));
  }

  private get finding(): ReplayFinding {
    if (this.changedAt === null) return "unchanged";
    return this.isSuspended ? "contradictory" : "changed";
  }
}
