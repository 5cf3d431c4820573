import type { LogId } from "../../core/entry.js";
import type { RaftEventBody } from "../../core/events.js";
import type { EventStream, Turn } from "../../events/stream.js";

/**
 * Lets the metrics include a proposal when it resolves. The application's thread resolves a proposal as soon as it has
 * applied the command, and the node's thread learns of that only later. Waiting for its `EntriesApplied` would add a
 * round trip to every write. So this thread reports the fact itself, and leaves out what the node's thread repeats.
 */
export class AppliedEvents {
  /** An event of this thread takes the times of the latest turn, so that times never go back. */
  private latest: Turn = { events: [], at: 0, wallTime: 0 };

  constructor(private readonly stream: Pick<EventStream, "fold" | "publish">) {}

  /** The state machine has applied the log through `to`. The turn that committed `to` is published already. */
  report(to: LogId, applyMs: number): void {
    const { runningState, term, applied } = this.stream.fold.current;
    if (runningState !== "running") return; // no event follows `NodeStopped`
    const event: RaftEventBody = { type: "EntriesApplied", term, from: applied.index + 1, to, applyMs };
    this.stream.publish({ ...this.latest, events: [event] });
  }

  /** Publishes a turn of the node's thread. */
  publish(turn: Turn): void {
    this.latest = turn;
    const from = this.stream.fold.current.applied.index + 1;
    const events: RaftEventBody[] = [];
    for (const event of turn.events) {
      if (event.type !== "EntriesApplied" || event.from >= from) events.push(event);
      else if (event.to.index >= from) events.push({ ...event, from });
    }
    this.stream.publish({ ...turn, events });
  }
}
