import { Dice } from "../../../lib/testing/simulation/plan.js";

/** Every kind of fault, with its family. */
const FAMILY_OF = Object.freeze({
  /** SIGKILL to the leader or to any node, which restarts a little later. */
  "kill-leader": "process",
  kill: "process",
  /** SIGKILL to all nodes at once. */
  "kill-all": "process",
  /** SIGTERM, and a restart. */
  stop: "process",
  /** SIGSTOP, and SIGCONT a while later. */
  pause: "process",
  /** A subscriber of the node's events blocks the event loop. */
  block: "process",
  /**
   * Messages are lost: all messages of one node, all between a minority and the other nodes, or all in one direction.
   */
  isolate: "network",
  split: "network",
  "one-way": "network",
  /** The links of one node stall, and deliver the stored messages later. */
  hold: "network",
  delay: "network",
  throttle: "network",
  reset: "network",
  /** A bit flips in a message between two nodes. */
  corrupt: "network",
  /** Bits flip in the log or the snapshot of a stopped node, or its log is truncated. */
  "corrupt-log": "disk",
  "truncate-log": "disk",
  "corrupt-snapshot": "disk",
  /** A small tmpfs fills up. If none can be mounted, the size of files is limited instead. */
  "disk-full": "disk",
  /** A node loses its disk, and a new node takes its place. */
  replace: "disk",
  /** Every node dispatches thousands of actions at once. */
  burst: "load",
} as const);

export type FaultKind = keyof typeof FAMILY_OF;
type FaultFamily = (typeof FAMILY_OF)[FaultKind];

export const FAULT_KINDS: readonly FaultKind[] = Object.freeze(Object.keys(FAMILY_OF) as FaultKind[]);

export function familyOf(kind: FaultKind): FaultFamily {
  return FAMILY_OF[kind];
}

export function isFaultKind(text: string): text is FaultKind {
  return Object.hasOwn(FAMILY_OF, text);
}

/** A fault and the seed of its random choices. */
export interface PlannedFault {
  readonly kind: FaultKind;
  readonly seed: number;
}

/** Faults that happen at the same time. The cluster must acknowledge a write before the next step. */
export interface Step {
  /** The number of the step, from 1. */
  readonly number: number;
  readonly faults: readonly PlannedFault[];
  /** The time without faults before this step. */
  readonly calmMs: number;
}

export interface ScheduleOptions {
  readonly seed: number;
  readonly kinds: readonly FaultKind[];
  /** The probability that a network fault and a process fault happen at the same time. Default 0.35. */
  readonly overlap?: number;
  /** The range of the time without faults before each step. */
  readonly calmMs: readonly [number, number];
}

const DEFAULT_OVERLAP = 0.35;

/** Generates endless steps, the same for the same seed. Each round has every kind of fault once, in random order. */
export function* schedule({ seed, kinds, overlap = DEFAULT_OVERLAP, calmMs }: ScheduleOptions): Generator<Step, never> {
  const dice = new Dice(seed, "chaos schedule");
  for (let number = 1; ;) {
    const round = dice.shuffled(kinds);
    for (let kind = round.shift(); kind !== undefined; kind = round.shift()) {
      const together = [kind];
      const other = companion(kind, round);
      if (other !== null && dice.chance(overlap)) {
        together.push(other);
        round.splice(round.indexOf(other), 1);
      }
      const faults = together.map((each, i) => ({ kind: each, seed: dice.seedFor(`fault ${number} ${i}`) }));
      yield { number, faults, calmMs: dice.between(calmMs) };
      number += 1;
    }
  }
}

/** Finds another fault of the round that may happen at the same time. Disk faults and bursts happen alone. */
function companion(kind: FaultKind, round: readonly FaultKind[]): FaultKind | null {
  const wanted = { process: "network", network: "process", disk: null, load: null } as const;
  const family = wanted[familyOf(kind)];
  return round.find((other) => familyOf(other) === family) ?? null;
}
