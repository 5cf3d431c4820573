import type { RaftEventBody } from "../../lib/core/events.js";
import { EventStream, type EventStreamOptions } from "../../lib/events/stream.js";
import { body } from "./events.js";

export class FakeNode extends EventStream {
  constructor(options: Partial<EventStreamOptions> = {}) {
    super({ nodeId: "a", runId: "run-1", clock: { wallTime: () => 0 }, ...options });
  }

  turn(...events: readonly RaftEventBody[]): void {
    this.publish({ events, at: 10 * (this.fold.current.seq + 1) });
  }

  stop(): void {
    this.turn(body("NodeStopped"));
    this.end(null);
  }

  fail(fault: Error): void {
    this.turn(body("FatalErrorRaised", { error: fault.message }), body("NodeStopped", { reason: "fatalError" }));
    this.end(fault);
  }
}
