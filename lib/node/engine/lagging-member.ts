import type { PeerStatus } from "../../core/state.js";

export const LOOK_MS = 2_500;
/** The limits count looks, so that a pause of the leader itself raises nothing. This one is 30 s. */
export const MAX_LOOKS = 12;
/** A member may catch up for 5 minutes, apart from the time for snapshots. */
const MAX_LOOKS_TO_CATCH_UP = 120;
/** The leader may save a snapshot, and the member install it, for 10 minutes. */
const MAX_LOOKS_BESIDE_TRANSFER = 240;
/** A member that needs more snapshots than this is overtaken by the log, or fails to install them. */
const MAX_TRANSFERS = 3;

/** What a leader sees of one member. */
export interface Look extends PeerStatus {
  readonly isUnreachable: boolean;
  /** True if the member has all that the leader had two looks before. */
  readonly isInStep: boolean;
  /** True if it lacks an entry that the leader had `MAX_LOOKS` looks before. */
  readonly isFarBehind: boolean;
  /** The entries that it lacks. They need not be committed, because a majority may be behind. */
  readonly lag: number;
  /** How much of a snapshot it has received, from 0 to 1. */
  readonly share: number;
}

/** Only a member that catches up is excused while it gains. One that is behind stays so until it is in step. */
type Phase = { readonly type: "inStep" | "behind" } | CatchUp;

interface CatchUp {
  readonly type: "catchingUp";
  looks: number;
  leastLag: number;
  transfers: number;
  looksBesideTransfer: number;
}

/** Tells a member that falls behind from one that catches up after an outage, or receives a snapshot. */
export class MemberHistory {
  private phase: Phase;
  private looks = { silent: 0, unreachable: 0, withoutGain: 0 };

  /** @param presentLooks how long the member has been reachable. It may have used up its time under an earlier leader. */
  constructor(
    private previous: Look,
    presentLooks: number,
  ) {
    this.phase = newCatchUp(presentLooks);
  }

  /** The words for the problem's message; null if there is no problem. */
  get trouble(): string | null {
    if (this.phase.type === "behind") return "doesn't keep up with";
    return this.looks.silent >= MAX_LOOKS ? "doesn't answer" : null;
  }

  add(look: Look): void {
    const { previous, looks, phase } = this;
    looks.unreachable = look.isUnreachable ? looks.unreachable + 1 : 0;
    looks.silent = !look.isUnreachable && look.lastContactAt === previous.lastContactAt ? looks.silent + 1 : 0;
    // A short outage forgives nothing, or a bad link would never be listed. On a very slow link, answers are rare.
    const isAway = looks.unreachable >= MAX_LOOKS || (looks.silent >= MAX_LOOKS && phase.type !== "behind");
    const hasLostData = look.matched < previous.matched;
    if (isAway || hasLostData) this.enter(newCatchUp());
    else if (look.isInStep) this.enter({ type: "inStep" });
    else if (phase.type === "inStep" && (look.isUnreachable || look.state === "snapshot")) this.enter(newCatchUp());
    else {
      const hasGained = phase.type === "catchingUp" && !look.isUnreachable && recordGain(phase, look, previous);
      looks.withoutGain = hasGained ? 0 : looks.withoutGain + 1;
      const isTooLate = isOverdue(phase) && look.isFarBehind && look.state !== "snapshot";
      const isBehind = isTooLate || looks.withoutGain >= MAX_LOOKS;
      if (isBehind && looks.silent + looks.unreachable === 0) this.enter({ type: "behind" });
    }
    this.previous = look;
  }

  private enter(phase: Phase): void {
    this.phase = phase;
    this.looks.withoutGain = 0;
  }
}

function newCatchUp(looks = 0): CatchUp {
  return { type: "catchingUp", looks, leastLag: Infinity, transfers: 1, looksBesideTransfer: 0 };
}

function isOverdue(phase: Phase): boolean {
  return phase.type === "catchingUp" && phase.looks > MAX_LOOKS_TO_CATCH_UP;
}

/** Returns true if the member has got further than ever before. */
function recordGain(catchUp: CatchUp, { state, lag, share }: Look, previous: Look): boolean {
  const isBesideTransfer = state === "snapshot" && (share === 0 || share === 1);
  if (isBesideTransfer) catchUp.looksBesideTransfer += 1;
  if (state !== "snapshot") catchUp.looks += 1;
  if (share < previous.share) catchUp.transfers += 1;
  const isTransferring = isBesideTransfer
    ? catchUp.looksBesideTransfer <= MAX_LOOKS_BESIDE_TRANSFER
    : share > previous.share;
  const isReceiving = isTransferring && catchUp.transfers <= MAX_TRANSFERS;
  const hasGained = isReceiving || (lag < catchUp.leastLag && !isOverdue(catchUp));
  catchUp.leastLag = isReceiving ? Infinity : Math.min(lag, catchUp.leastLag); // the lag grows during a transfer
  return hasGained;
}
