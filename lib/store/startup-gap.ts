import { filter, take } from "rxjs";
import type { LogIndex } from "../core/entry.js";
import type { NodeInternals } from "../events/internals.js";
import { idOf, type Transition } from "./transitions.js";

/** Where a machine stands: the index of its last change, and its state if transitions have one. */
export interface MachinePosition<S> {
  readonly index: LogIndex;
  readonly state?: S;
}

/**
 * What a member applies until its store is open. That is no mere replay: the member catches up meanwhile. Even the
 * replay may be news, because the stored commit index can be ahead of what the subscribers had got.
 */
export class StartupGap<S> {
  /** True once the program has had its chance to subscribe. */
  mayExpire = false;
  private replayed: MachinePosition<S> | null = null;

  /** Make it before the node starts. */
  constructor(
    private readonly node: Pick<NodeInternals, "clock" | "restart" | "stream">,
    private readonly position: () => MachinePosition<S>,
  ) {
    const { stream } = node;
    // Not after `await start()`: a node with a thread of its own may have sent further entries by then.
    stream.published
      .pipe(
        filter(() => stream.fold.current.runningState === "running"),
        take(1),
      )
      .subscribe(() => (this.replayed = position()));
  }

  /** The program gets the store some microtasks later, and a batch may come in between. */
  opened(): this {
    this.node.clock.yield(() => (this.mayExpire = true));
    return this;
  }

  /** One value that stands for all of it, up to the present state; null if nothing is missing. */
  transition(latest: LogIndex): Transition<S, never> | null {
    const { index, state: after } = this.position();
    const { index: replayedIndex = 0, state: before } = this.replayed ?? {};
    const { appliedBefore } = this.node.restart();
    // After a crash, a database may have rows whose transitions were never emitted, and that need no replay.
    const isMissing = appliedBefore === 0 ? index > 0 : latest > Math.min(appliedBefore, replayedIndex);
    if (!isMissing) return null;
    return {
      id: idOf(index),
      index,
      origin: "snapshot",
      ...(before !== undefined && { before }),
      ...(after !== undefined && { after }),
    };
  }
}
