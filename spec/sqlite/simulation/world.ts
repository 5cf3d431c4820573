import { Subject } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { MemoryNetwork, type RaftEvent } from "../../../lib/index.js";
import { settled, VirtualClock } from "../../../lib/testing/index.js";
import { must } from "../../../lib/testing/invariants.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { type Situation, sumOf } from "./situations.js";

const MAX_RUN_MS = 200_000;

/** What all parts of a run share: time, chance, the network, and the record of what has happened. */
export class World {
  readonly clock = new VirtualClock({ granularityMs: 1 });
  readonly network: MemoryNetwork;
  readonly dice: Dice;
  /** The longer a commit takes, the more entries a trial builds on. */
  readonly maxSyncMs: number;
  /** The events of all members. */
  readonly events = new Subject<RaftEvent>();
  readonly counts = sumOf([]);
  readonly story: string[] = [];
  private readonly errors: unknown[] = [];

  constructor(readonly seed: number) {
    this.network = new MemoryNetwork({ seed, clock: this.clock });
    this.dice = new Dice(seed, "databases");
    this.maxSyncMs = this.dice.pick([4, 15, 30]);
  }

  /** Moves the time until `play` has ended. It stands still during a file call, so the real disk decides nothing. */
  async run(play: () => Promise<void>): Promise<void> {
    const { clock, errors } = this;
    const progress = { hasEnded: false };
    play().then(() => (progress.hasEnded = true), this.fail);
    for (;;) {
      do await settled();
      while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
      if (errors.length > 0) throw errors[0];
      if (progress.hasEnded) return;
      must(clock.runNext() && clock.now() <= MAX_RUN_MS, "a run ends", () => "a call or a start still waits");
    }
  }

  /** Ends the run with this error. */
  readonly fail = (error: unknown): void => void this.errors.push(error);

  count(situation: Situation, times = 1): void {
    if (!(situation in this.counts)) this.fail(new Error(`situations.ts lacks "${situation}"`));
    this.counts[situation] += times;
  }

  note(text: string): void {
    this.story.push(`${String(this.clock.now()).padStart(6)} ms  ${text}`);
  }

  async pauseUpTo(ms: number): Promise<void> {
    await pause(this.dice.whole(1, ms), this.clock);
  }
}
