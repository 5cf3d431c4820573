import { type Clock, isPromise } from "../../base/ports.js";
import type { NodeId } from "../../core/entry.js";
import type { RaftEventBody } from "../../core/events.js";
import { describeProblem } from "../../events/problems/rules.js";
import { ProblemList } from "./problem-list.js";
import type { MachineCall } from "./running-call.js";

const STALL_MS = 600_000;
const LOOK_MS = 5_000;

/** Work that waits for one method at a time. */
interface Work {
  /** Null while the work waits for a peer. */
  method: string | null;
  /** By method. Time is counted in looks, so a computer that was suspended has not waited. */
  readonly waitedMs: Map<string, number>;
}

/**
 * Lists `callStalled`, even before the node has started. It watches the rare calls of state machine, storage and transport
 * that have no time limit, with one timer for each clock. The frequent ones have `ApplyWatch` and `WriteWatch`.
 */
export class CallWatch {
  /** The latest call that may change the state. */
  latestChange: MachineCall | null = null;
  private readonly pending = new Set<Work>();
  private readonly problems: ProblemList;
  /** Cancels the next look of each clock. */
  private readonly looks = new Map<Clock, () => void>();
  private isClosed = false;

  /**
   * @param report gives the event its term.
   * @param clockOf returns the clock by which a method is timed.
   */
  constructor(
    id: NodeId,
    clock: Clock,
    private readonly report: (event: RaftEventBody) => void,
    private readonly clockOf: (method: string) => Clock = () => clock,
  ) {
    this.problems = new ProblemList({ core: { id, term: 0 }, clock, loop: { report } }, "callStalled");
  }

  /** Watches what `method` has returned, and returns it. */
  during<T>(method: string, result: T, work: Work = { method, waitedMs: new Map() }): T {
    if (!isPromise(result)) return result;
    if (method === "reset" || method === "restore") this.latestChange = { method, result };
    const end = (): void => {
      this.pending.delete(work);
      if (this.latestChange?.result === result) this.latestChange = null;
    };
    this.pending.add(work);
    result.then(end, end);
    this.planLook(this.clockOf(method));
    return result;
  }

  /** Watches a stream from one part to another. `method` is not charged with the time that it waits for `source`. */
  streaming<T>(
    source: string | null,
    chunks: AsyncIterable<Uint8Array>,
    method: string,
    consume: (chunks: AsyncIterable<Uint8Array>) => Promise<T>,
  ): Promise<T> {
    const work: Work = { method, waitedMs: new Map() };
    async function* watched(): AsyncGenerator<Uint8Array> {
      work.method = source;
      for await (const chunk of chunks) {
        work.method = method;
        yield chunk;
        work.method = source;
      }
      work.method = method;
    }
    if (source !== null) this.planLook(this.clockOf(source));
    return this.during(method, consume(watched()), work);
  }

  close(): void {
    this.isClosed = true;
    for (const cancel of this.looks.values()) cancel();
  }

  private planLook(clock: Clock): void {
    if (this.isClosed || this.looks.has(clock)) return;
    const cancel = clock.schedule(LOOK_MS, () => {
      this.looks.delete(clock);
      if (this.pending.size > 0) this.planLook(clock);
      this.look(clock);
    });
    this.looks.set(clock, cancel);
  }

  private look(clock: Clock): void {
    for (const { method, waitedMs } of this.pending)
      if (method !== null && this.clockOf(method) === clock)
        waitedMs.set(method, (waitedMs.get(method) ?? 0) + LOOK_MS);
    const stalled = [...this.pending].flatMap(({ waitedMs }) => [...waitedMs]).find(([, ms]) => ms >= STALL_MS);
    for (const problem of this.problems.replace(stalled === undefined ? [] : [{ method: stalled[0] }]))
      this.report({ type: "WarningRaised", term: 0, code: "RXRAFT_CALL_STALLED", message: describeProblem(problem) });
  }
}
