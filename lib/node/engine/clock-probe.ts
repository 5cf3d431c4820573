import { builtinModule } from "../../base/builtin-module.js";
import { type CallSignal, type Clock, systemClock } from "../../base/ports.js";
import { pause } from "../../base/waits.js";

/** The wait is counted in steps, so that a stall of the process takes only one of them. */
const STEP_MS = 10;
/** A coarse clock may show the same time for 100 ms. */
const STEPS = 12;

interface AsyncAtomics {
  waitAsync?(cell: Int32Array, index: number, value: number, ms: number): { readonly value: Promise<unknown> };
}

/** True if the clock's timers fire and its time passes. It must do so twice, because a test may advance it once. */
export async function runsByItself(clock: Clock): Promise<boolean> {
  return (await ticks(clock)) && ticks(clock);
}

async function ticks(clock: Clock): Promise<boolean> {
  const before = clock.now();
  const timer = { hasFired: false };
  const cancel = clock.schedule(1, () => void (timer.hasFired = true));
  for (let step = 0; step < STEPS; step += 1) {
    await pauseDespiteFakeTimers(STEP_MS);
    if (timer.hasFired && clock.now() > before) return true;
  }
  cancel();
  return false;
}

/** Fake timers replace even `node:timers`, but not `waitAsync`. That doesn't keep the process alive, so a port does. */
export async function pauseDespiteFakeTimers(ms: number, signal?: CallSignal): Promise<void> {
  const threads = builtinModule("node:worker_threads") as
    { MessageChannel: new () => { port1: { ref?(): void; close(): void } } } | undefined;
  const port = threads && new threads.MessageChannel().port1;
  const ended = new AbortController();
  const timer = pause(ms, systemClock, ended.signal, signal);
  const wait = port && (Atomics as AsyncAtomics).waitAsync?.(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  port?.ref?.();
  await Promise.race([timer, wait?.value ?? timer]);
  ended.abort();
  port?.close();
}
