import { setTimeout as sleep } from "node:timers/promises";

export function range(count: number, first = 0): number[] {
  return Array.from({ length: count }, (_, at) => first + at);
}

/** Spreads consecutive numbers over those below `size`. */
export function scatter(at: number, size: number): number {
  return (at * 7919) % size;
}

export async function oneByOne(count: number, call: (at: number) => unknown): Promise<void> {
  for (let at = 0; at < count; at++) await call(at);
}

export function atOnce<T>(count: number, call: (at: number) => Promise<T>): Promise<T[]> {
  return Promise.all(range(count).map((at) => call(at)));
}

export async function inWaves(count: number, call: (at: number) => Promise<unknown>, wave = 500): Promise<void> {
  for (const numbers of chunks(count, wave)) await Promise.all(numbers.map((at) => call(at)));
}

/** The numbers below `count`, in lists of at most `length`. */
export function* chunks(count: number, length: number): Iterable<number[]> {
  for (let first = 0; first < count; first += length) yield range(Math.min(length, count - first), first);
}

/** Only the time limit of the case ends a wait in vain. */
export async function until(isDone: () => boolean, wait: () => unknown = () => sleep(20)): Promise<void> {
  while (!isDone()) await wait();
}

/** @throws {Error} unless the call fails with an error of this class. */
export async function expectFailure(
  call: Promise<unknown>,
  kind: abstract new (...args: never) => Error,
): Promise<void> {
  try {
    await call;
  } catch (error) {
    if (error instanceof kind) return;
    throw error;
  }
  throw new Error(`the call has not failed with a ${kind.name}`);
}
