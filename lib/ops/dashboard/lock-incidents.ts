/** The incidents in which the holder of a lock has stopped renewing it, and what has become of the lock. */
import { printable } from "../../base/printable.js";
import { count, list } from "../../events/words.js";
import { STAND_IN } from "../../store/coordination/wait-after-recovery.js";
import type { LockChange } from "../../core/application-events.js";
import type { Frame } from "./cluster.js";
import type { Incident } from "./incidents.js";
import { clock, named } from "./words.js";

/** The locks of a dead process expire within this time of each other, if they have the default TTL. */
const TOGETHER_MS = 4000;
const MAX_NAMED = 3;
const MAX_NAME_LENGTH = 60;
const MAX_ORPHANS = 1000;

/** Picks the few changes of one node that `deadHolders` needs, so that the history keeps them. */
export class Orphans {
  /** The locks whose holder has died, until their next holder has ended too. The oldest come first. */
  readonly #names = new Set<string>();

  /** Takes the changes of each event in turn. True if one of them is needed. */
  follow(changes: readonly LockChange[]): boolean {
    let isNeeded = false;
    for (const { name, change, token } of changes) {
      if (token === null || (change !== "expired" && !this.#names.has(name))) continue;
      isNeeded = true;
      if (change === "released") this.#names.delete(name);
      else this.#names.add(name);
    }
    for (const name of this.#names) {
      if (this.#names.size <= MAX_ORPHANS) break;
      this.#names.delete(name);
    }
    return isNeeded;
  }
}

type Claim = Pick<LockChange, "index" | "name" | "owner" | "user" | "token">;

/** A lock that a dead holder has left behind. */
interface Estate {
  readonly claim: Claim;
  /** False if only `LockExpired` has told of it, as in the summary of a node's older events. */
  isFollowed: boolean;
  heir?: { readonly claim: Claim; readonly timeMs: number; isOver: boolean };
}

/** Every member reports each expiry. All that one holder loses at about the same time is one incident. */
export function deadHolders(frames: readonly Frame[]): Incident[] {
  const deaths: { readonly frame: Frame; readonly who: string; readonly estates: Estate[] }[] = [];
  const latestDeaths = new Map<string, (typeof deaths)[number]>();
  /** For each lock, in the order in which the page has heard of them. */
  const estatesOf = new Map<string, Estate[]>();

  const noteExpiry = (frame: Frame, claim: Claim, isFollowed: boolean): void => {
    const estates = estatesOf.get(claim.name) ?? [];
    const known = estates.findLast((each) => each.claim.token === claim.token);
    if (known !== undefined) return void (known.isFollowed ||= isFollowed);
    const who = claimantOf(claim);
    let death = latestDeaths.get(who);
    if (death === undefined || frame.timeMs - death.frame.timeMs > TOGETHER_MS) {
      deaths.push((death = { frame, who, estates: [] }));
      latestDeaths.set(who, death);
    }
    const estate = { claim, isFollowed };
    estates.push(estate);
    estatesOf.set(claim.name, estates);
    death.estates.push(estate);
  };
  const noteChange = (frame: Frame, claim: LockChange): void => {
    const estate = estatesOf.get(claim.name)?.at(-1);
    if (estate?.isFollowed === true && claim.index >= estate.claim.index) {
      if (claim.change === "granted") estate.heir ??= { claim, timeMs: frame.timeMs, isOver: false };
      else if (estate.heir?.claim.token === claim.token) estate.heir.isOver = true;
    }
    if (claim.change === "expired" && claim.owner !== STAND_IN.owner) noteExpiry(frame, claim, true);
  };

  for (const frame of frames) {
    const { item } = frame.fact;
    if (item.type === "LockExpired") noteExpiry(frame, item, false);
    if (item.type === "LocksChanged")
      for (const change of item.changes) if (change.token !== null) noteChange(frame, change);
  }
  return deaths.map(({ frame: { timeMs, order }, who, estates }) => ({
    timeMs,
    order,
    tone: "warn",
    text: storyOf(who, estates),
  }));
}

function storyOf(who: string, estates: readonly Estate[]): string {
  if (estates.length > MAX_NAMED) return `${who} stopped renewing ${count(estates.length, "lock")}.`;
  const fates = estates.flatMap(({ claim, heir, isFollowed }) => {
    const lock = estates.length === 1 ? "it" : shown(claim.name);
    if (heir === undefined) return isFollowed ? `nobody was waiting for ${lock}` : [];
    const [next, time] = [claimantOf(heir.claim), clock(heir.timeMs)];
    return heir.isOver ? `${next} got ${lock} at ${time}` : `${next} has held ${lock} since ${time}`;
  });
  return `${[`${who} stopped renewing ${list(estates.map(({ claim }) => shown(claim.name)))}`, ...fates].join("; ")}.`;
}

function claimantOf({ owner, user }: Claim): string {
  return user === null ? shown(owner) : `${shown(user)} (${shown(owner)})`;
}

/** A client has chosen the text. */
function shown(text: string): string {
  const plain = printable(text).replaceAll(/[\u2062\u2063]/g, "");
  return named(plain.length > MAX_NAME_LENGTH ? `${plain.slice(0, MAX_NAME_LENGTH)}…` : plain);
}
