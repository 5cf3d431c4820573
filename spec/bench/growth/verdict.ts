// The rule that marks a step whose cost grows faster than its job.

/** The large size is so many times the usual one. */
export const FACTOR = 10;
/** Caches, trees and a busy machine explain a ratio that is up to so many times too high. */
const TOLERANCE = 2.5;
/** One garbage collection can take this long, so a step that stays below it is not judged. */
const NOISE_MS = 50;
/** A shorter time is mostly the error of its measurement. */
const RESOLUTION_MS = 1;

/** How the job of a step depends on the size. It is constant if only its surroundings grow. */
export type Job = "constant" | "linear";

/** One step of a case, at one size. */
export interface Reading {
  readonly step: string;
  readonly job: Job;
  readonly cpuMs: number;
}

export interface Verdict extends Omit<Reading, "cpuMs"> {
  readonly usualMs: number;
  readonly largeMs: number;
  readonly ratio: number;
  readonly isMarked: boolean;
}

/** @throws {Error} unless both runs have the same steps. */
export function judge(usual: readonly Reading[], large: readonly Reading[]): Verdict[] {
  if (usual.length !== large.length) throw new Error(`the runs have ${usual.length} and ${large.length} steps`);
  return usual.map(({ step, job, cpuMs: usualMs }, at) => {
    const other = large[at];
    if (other?.step !== step) throw new Error(`the large run lacks the step "${step}"`);
    const ratio = other.cpuMs / Math.max(usualMs, RESOLUTION_MS);
    const needed = job === "linear" ? FACTOR : 1;
    const isMarked = ratio > TOLERANCE * needed && other.cpuMs > NOISE_MS;
    return { step, job, usualMs, largeMs: other.cpuMs, ratio, isMarked };
  });
}
