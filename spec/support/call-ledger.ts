import type { CallKind, CallOutcome, RaftEvent } from "../../lib/index.js";

/** By `kind outcome`, such as `write done`. */
export type CallCounts = Record<string, number>;

const OUTCOMES: Readonly<Record<string, CallOutcome>> = {
  ResultLostError: "done",
  ActionRefusedError: "refused",
  TransactionRefusedError: "refused",
  AccessError: "refused",
  KeyReusedError: "refused",
  ProposalIndeterminateError: "unknown",
};

/** Counts calls as their callers see them end, for a comparison with `CallsEnded`. */
export class CallLedger {
  readonly ended: CallCounts = {};
  pending = 0;

  note<T>(kind: CallKind, call: Promise<T>): Promise<T> {
    const end = (outcome: CallOutcome): void => {
      this.pending -= 1;
      this.ended[`${kind} ${outcome}`] = (this.ended[`${kind} ${outcome}`] ?? 0) + 1;
    };
    this.pending += 1;
    call.then(
      () => end("done"),
      (error: unknown) => end(OUTCOMES[(error as Error).name] ?? "failed"),
    );
    return call;
  }
}

export function reportedIn(events: readonly RaftEvent[]): CallCounts {
  const counts: CallCounts = {};
  for (const event of events) {
    if (event.type !== "CallsEnded") continue;
    const key = `${event.kind} ${event.outcome}`;
    counts[key] = (counts[key] ?? 0) + event.count;
  }
  return counts;
}
