import { settled } from "../../lib/testing/virtual-clock.js";

/**
 * Until the test ends, `setTimeout` and `setInterval` fire only when it moves the time. Sockets keep working. Call it
 * before the first timer starts. The file needs `afterEach(() => jest.useRealTimers())`, before hooks that wait.
 */
export function useFakeTimers(): void {
  jest.useFakeTimers({
    doNotFake: ["Date", "hrtime", "performance", "nextTick", "queueMicrotask", "setImmediate", "clearImmediate"],
  });
}

/** Moves the fake time by `ms`. Expects `hasHappened` to become true in the last millisecond, and no earlier. */
export async function expectAfter(ms: number, hasHappened: () => boolean): Promise<void> {
  const stateAfter = async (stepMs: number): Promise<boolean> => {
    jest.advanceTimersByTime(stepMs);
    await settled();
    return hasHappened();
  };
  await settled();
  expect({ before: await stateAfter(ms - 1), atTheLimit: await stateAfter(1) }).toEqual({
    before: false,
    atTheLimit: true,
  });
}
