import { type Configuration, isQuorum, membersOf } from "../../core/configuration.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Difference } from "../../core/events.js";
import type { SharedDigest } from "../engine/comparison/note.js";
import type { Check } from "./inquiry.js";
import type { CheckAnswer, Verdict } from "./messages.js";
import { Newcomers } from "./newcomers.js";

export const NOT_COMPARED: Verdict["comparison"] = Object.freeze({
  verdict: "unchecked",
  equalIndex: 0,
  difference: null,
  outvoted: [],
  changedReplays: [],
  unchecked: {},
});

/** The checks of all pages, and the rules by which they change the verdict. A missing answer never means "equal". */
export class Pass {
  readonly members: readonly NodeId[];
  /** The members that have answered for every page so far. */
  heard: readonly NodeId[];
  /** The latest answer of each member. */
  readonly answers = new Map<NodeId, CheckAnswer>();
  /** The index of the first page. */
  index: LogIndex = 0;
  /** The first difference of this pass. */
  difference: Difference | null = null;
  /** See `Verdict.majority`. */
  majority: readonly NodeId[] = [];
  /** See `Verdict.missed`. */
  readonly missed: Record<NodeId, SharedDigest> = {};
  readonly newcomers: Newcomers;
  private pages = 0;
  private readonly unchecked = new Map<NodeId, string>();
  /** The members that have been with a majority on every page so far. */
  private agreeing: readonly NodeId[];
  private readonly outvoted: Set<NodeId>;

  constructor(
    private readonly configuration: Configuration,
    private readonly before: Verdict["comparison"],
    leader: NodeId,
  ) {
    this.members = this.heard = this.agreeing = membersOf(configuration);
    this.outvoted = new Set(before.outvoted);
    this.newcomers = new Newcomers(this.members, leader);
  }

  add(check: Check): void {
    const { answers, groups, next } = check;
    this.pages += 1;
    this.newcomers.add(check);
    if (this.pages === 1) this.index = check.index;
    for (const id of this.heard) {
      const answer = answers.get(id);
      if (!groups.flat().includes(id) && !this.unchecked.has(id)) this.unchecked.set(id, excuseOf(answer));
      if (answer !== undefined) this.answers.set(id, answer);
      if (answer?.isOutvoted === true) this.outvoted.add(id); // it remembers that across restarts
    }
    this.heard = this.heard.filter((id) => answers.has(id));
    const agreeing = groups.find((group) => isQuorum(this.configuration, group)) ?? [];
    this.agreeing = this.agreeing.filter((id) => agreeing.includes(id));
    const isWhole = this.pages === 1 && next === undefined;
    this.majority = isWhole ? this.trustedMajorityOf(check) : [];
    for (const group of isWhole ? groups : []) {
      const [missed] = group.flatMap((id) => answers.get(id)?.missed ?? []);
      if (missed !== undefined) for (const id of group) this.missed[id] = missed;
    }
  }

  /** The members against which a majority agrees in this check, and that are not outvoted yet. */
  suspectsOf(check: Check): NodeId[] {
    const majority = this.trustedMajorityOf(check);
    if (majority.length === 0) return [];
    return check.groups.flat().filter((id) => !majority.includes(id) && !this.outvoted.has(id));
  }

  /** Takes two checks of the same page in a row. The voters may have changed since, so the majority must hold in `latest` too. */
  outvote(first: Check, second: Check, latest: Configuration): void {
    const again = isQuorum(latest, this.trustedMajorityOf(second)) ? this.suspectsOf(second) : [];
    for (const id of this.suspectsOf(first)) if (again.includes(id)) this.outvoted.add(id);
    this.majority = []; // the members have dropped their first samples
  }

  /** @param isComplete false while pages are left. Only a complete pass clears a member or a difference. */
  verdict(isComplete: boolean): Verdict["comparison"] {
    const { answers, before, members, unchecked } = this;
    // A member that can't show its state any more could never be cleared.
    const isCleared = (id: NodeId): boolean =>
      isComplete && (this.agreeing.includes(id) || answers.get(id)?.page.kind === "incomparable");
    const isUnsettled = (id: NodeId): boolean => !isComplete || (unchecked.has(id) && !isCleared(id));
    const doesStand = before.difference?.groups.flat().some((id) => members.includes(id) && isUnsettled(id)) === true;
    const difference = this.difference ?? (doesStand ? before.difference : null);
    const changedReplays = members.filter(
      (id) => answers.get(id)?.isReplayChanged ?? before.changedReplays.includes(id),
    );
    const areEqual = isComplete && difference === null && unchecked.size === 0;
    return {
      verdict: difference !== null || changedReplays.length > 0 ? "differ" : areEqual ? "equal" : "unchecked",
      equalIndex: areEqual && changedReplays.length === 0 ? this.index : before.equalIndex,
      difference,
      outvoted: members.filter((id) => this.outvoted.has(id) && !isCleared(id)),
      changedReplays,
      unchecked: Object.fromEntries(unchecked),
    };
  }

  /** See `Note.differedThrough`. The pass that ends a difference counts, because its cause may have lasted until then. */
  get differedThrough(): LogIndex {
    const known = [...this.answers.values()].map((answer) => answer.differedThrough);
    return Math.max((this.difference ?? this.before.difference) === null ? 0 : this.index, ...known);
  }

  get versions(): Record<NodeId, number> {
    return Object.fromEntries([...this.answers].map(([id, { version }]) => [id, version]));
  }

  /**
   * Halfway through the deployment of an edited reducer, the majority is wrong. So a changed replay has no vote, and new
   * members have none by themselves.
   */
  private trustedMajorityOf(check: Check): readonly NodeId[] {
    const { answers, groups } = check;
    const isTrusted = (id: NodeId): boolean => answers.get(id)?.isReplayChanged === false;
    const majority = groups.find(
      (group) => isQuorum(this.configuration, group.filter(isTrusted)) && this.newcomers.hasEstablished(group, check),
    );
    return majority ?? [];
  }
}

function excuseOf(answer: CheckAnswer | undefined): string {
  if (answer === undefined) return "no answer";
  return answer.page.kind === "digest" ? "another version than the leader" : answer.page.reason;
}
