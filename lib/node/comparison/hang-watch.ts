import type { NodeId } from "../../core/entry.js";
import type { Context } from "./context.js";
import type { Inquiry } from "./inquiry.js";

/** The pause between two probes. The longer one lets a member ask for a check, which it does only if it hears nothing. */
const PROBE_MS = { whileSilent: 2_000, afterAnswer: 30_000 };
const MIN_PROBES = 2;
/** Restoring a large snapshot may block the application. */
const SILENCE_MS = { usual: 25_000, withSnapshot: 300_000 };

/**
 * Lets a leader list `memberHung`. A member that is slow or replays its log also declines to lead and misses checks. So
 * such a member gets probes, which its application answers whatever it has applied.
 */
export class HangWatch {
  private readonly probes = new Map<NodeId, { readonly at: number; readonly unanswered: number }>();

  constructor(
    private readonly context: Pick<Context, "clock" | "fold" | "problems">,
    private readonly inquiry: Pick<Inquiry, "probe" | "silentSince">,
  ) {}

  /** Call it after each turn, with the members that decline to lead although their nodes answer. */
  watch(declining: readonly NodeId[]): void {
    for (const member of this.probes.keys()) {
      if (!declining.includes(member)) this.probes.delete(member);
      if (!declining.includes(member) || !this.inquiry.silentSince.has(member))
        this.context.problems.clear("memberHung", member);
    }
    for (const member of declining) this.probeIfDue(member);
  }

  private probeIfDue(member: NodeId): void {
    const { clock, fold, problems } = this.context;
    const now = clock.now();
    const silentMs = now - (this.inquiry.silentSince.get(member) ?? now);
    const last = this.probes.get(member) ?? { at: -Infinity, unanswered: 0 };
    if (now - last.at < (silentMs > 0 ? PROBE_MS.whileSilent : PROBE_MS.afterAnswer)) return;
    if (!this.inquiry.probe(member)) return;
    const isLastUnanswered = silentMs >= now - last.at;
    const unanswered = isLastUnanswered ? last.unanswered + 1 : 0;
    this.probes.set(member, { at: clock.now(), unanswered });
    const limitMs = fold.current.peers.get(member)?.state === "snapshot" ? SILENCE_MS.withSnapshot : SILENCE_MS.usual;
    if (unanswered >= MIN_PROBES && silentMs >= limitMs) problems.raise("memberHung", { member });
  }
}
