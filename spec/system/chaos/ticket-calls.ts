/** The calls that the clients of the store and of the database have in common. */
import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import { poll } from "../../../lib/cli/cluster.js";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import { machineTime } from "./machine-time.js";
import type { Pace } from "./pace.js";
import type { TicketLedger } from "./store-checks.js";
import type { DatabaseAnswer } from "./database-host.js";
import type { StoreAnswer } from "./store-host.js";

type Answer = StoreAnswer | DatabaseAnswer;

export const PAUSE_AFTER_FAILURE_MS = 500;

/** Makes one draw at a time. Takes a new name after an unknown outcome, as the ledger demands. */
export async function keepDrawing(
  name: string,
  draw: (drawer: string) => Promise<Answer>,
  ledger: TicketLedger,
  pace: Pace,
  signal: AbortSignal,
): Promise<void> {
  for (let unknowns = 0; !signal.aborted;) {
    const [drawer, before] = [`${name}.${unknowns}`, machineTime()];
    const answer = await draw(drawer);
    if (answer.type === "drawn") {
      ledger.noteDrawn(drawer, answer);
      ledger.history.note("draw", { before, after: machineTime(), count: answer.ticket });
    }
    if (answer.type === "unknown") {
      ledger.noteUnknown(drawer);
      unknowns += 1;
    }
    await pauseAfter(answer.type === "drawn", pace, signal);
  }
}

export async function pauseAfter(isAnswered: boolean, pace: Pace, signal: AbortSignal): Promise<void> {
  if (!isAnswered) await pause(PAUSE_AFTER_FAILURE_MS, systemClock, signal);
  await pace.after(isAnswered, signal);
}

/** Asks until the answer has this type. If the signal aborts first, rejects with the reason of the last failure. */
export function untilAnswer<A extends Answer, T extends A["type"]>(
  type: T,
  ask: () => Promise<A>,
  signal: AbortSignal,
  goal: string,
): Promise<Extract<A, { type: T }>> {
  let why = "";
  const attempt = async (): Promise<Extract<A, { type: T }> | null> => {
    const answer: Answer = await ask();
    if ("why" in answer) why = answer.why;
    return answer.type === type ? (answer as Extract<A, { type: T }>) : null;
  };
  return poll(attempt, signal, goal).catch((cause: unknown) => {
    throw new Error(`${shortMessageOf(cause)}: ${why}`, { cause });
  });
}
