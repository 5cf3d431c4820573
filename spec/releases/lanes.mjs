import { cpus } from "node:os";
import { sleep } from "./common.mjs";

const SAMPLE_MS = 1000;
const NEEDED_CORES = 0.3;

/**
 * Lets checks run side by side as far as the machine has time for them. Starved members would miss the library's own time
 * limits. `min` checks may always run; a further one, up to `max`, begins only after a second with time to spare.
 */
export class Lanes {
  #running = 0;
  #queue = Promise.resolve();

  constructor({ min, max }) {
    Object.assign(this, { min, max });
  }

  /** Resolves when the caller may begin. It must call `leave` at its end. */
  enter() {
    return (this.#queue = this.#queue.then(async () => {
      while (this.#running >= this.min) if ((await spareCores()) >= NEEDED_CORES && this.#running < this.max) break;
      this.#running++;
    }));
  }

  leave() {
    this.#running--;
  }
}

/** The time of processes with a low priority counts as spare. */
async function spareCores() {
  const spareMs = () => cpus().reduce((sum, { times }) => sum + times.idle + times.nice, 0);
  const [before, startedAt] = [spareMs(), performance.now()];
  await sleep(SAMPLE_MS);
  return (spareMs() - before) / (performance.now() - startedAt);
}
