import { ProposalIndeterminateError, OverloadedError } from "rxraft";
import { atRandomMoments } from "../open-loop.js";

/** When a call was due, in ms since 1970; how long it has taken; how it has ended; and its id. */
export type Call = readonly [dueTime: number, tookMs: number, outcome: Outcome, id: string];
export type Outcome = "acknowledged" | "refused" | "unknown" | "failed";

export interface Phase {
  readonly perSecond: number;
  readonly seconds: number;
}

export async function timed(id: string, call: () => Promise<unknown>, lateMs = 0): Promise<Call> {
  const dueTime = Date.now() - lateMs;
  const outcome = await call().then((): Outcome => "acknowledged", outcomeOf);
  return [dueTime, Date.now() - dueTime, outcome, id];
}

function outcomeOf(error: unknown): Outcome {
  if (error instanceof OverloadedError) return "refused";
  return error instanceof ProposalIndeterminateError ? "unknown" : "failed";
}

/** The orders of a program that writes. */
export function writerOrders(name: string, write: (id: string, caller: number) => Promise<unknown>) {
  let begun = 0;
  return {
    /** The writes in a second, while each caller awaits one after the other. */
    async capacity({ callers, seconds }: { callers: number; seconds: number }): Promise<number> {
      const startedAt = performance.now();
      let count = 0;
      const loop = async (_: unknown, caller: number): Promise<void> => {
        for (; performance.now() < startedAt + 1_000 * seconds; count += 1) await write("", caller);
      };
      await Promise.all(Array.from({ length: callers }, loop));
      return (1_000 * count) / (performance.now() - startedAt);
    },

    /** Begins writes whether or not earlier ones have ended. */
    async offer({ phases }: { phases: readonly Phase[] }): Promise<Call[]> {
      const calls: Promise<Call>[] = [];
      const begin = (arrivedAt: number): void => {
        const [id, caller] = [`${name}${(begun += 1)}`, calls.length];
        calls.push(timed(id, () => write(id, caller), performance.now() - arrivedAt));
      };
      for (const phase of phases) await atRandomMoments(phase, begin);
      return await Promise.all(calls);
    },
  };
}
