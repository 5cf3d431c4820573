// Fake timers don't replace the functions of this module.
import { setImmediate, setTimeout } from "node:timers/promises";

const LIMIT_MS = 60_000;
/** Most conditions hold after a few turns of the event loop. Later checks pause, which leaves the core to others. */
const PROMPT_CHECKS = 20;

/** Waits in real time until the condition holds. It must go on holding, because a brief moment can be missed. */
export async function eventually(isTrue: () => boolean): Promise<void> {
  const giveUpAt = performance.now() + LIMIT_MS;
  for (let checks = 1; !isTrue(); checks += 1) {
    if (performance.now() > giveUpAt) throw new Error(`the condition still fails after a minute: ${String(isTrue)}`);
    await (checks <= PROMPT_CHECKS ? setImmediate() : setTimeout(2));
  }
}
