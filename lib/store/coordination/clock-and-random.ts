import type { Clock } from "../../base/ports.js";

/** Time and chance. A simulation supplies its own. */
export interface ClockAndRandom {
  readonly clock: Clock;
  /** Returns a number from 0 up to 1. It must be unpredictable, because secrets are made of it. */
  readonly random: () => number;
}

export function secureRandom(): number {
  return (crypto.getRandomValues(new Uint32Array(1))[0] ?? 0) / 2 ** 32;
}

/** Returns 128 random bits as text. */
export function newSecret(random: () => number): string {
  return Array.from({ length: 4 }, () =>
    Math.floor(random() * 2 ** 32)
      .toString(16)
      .padStart(8, "0"),
  ).join("");
}
