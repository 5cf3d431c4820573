/** Only its trial shows how large a transition is. A refusal after the trial ends the round, and so rolls it back. */
import type { PipeService } from "../../store/coordination/pipes/pipe-service.js";
import type { Timer } from "../../store/coordination/timer-table.js";
import type { CommandMeta } from "../../store/sessions/command-meta.js";
import { transitionBytesOf } from "../applying/pipe-journal.js";
import type { Trial, Tried } from "./trial/trial.js";

/** @throws {OverloadedError} if a pipe has no room for the call. */
export function admitCall({ admission }: PipeService, trial: Trial, tried: Tried, terms: CommandMeta = {}): Tried {
  if (!admission.isNeeded) return tried;
  const bytes = transitionBytesOf(tried.entry, terms.user);
  const refusal = admission.refusalOfCall(bytes, terms);
  if (refusal !== null) throw refusal;
  trial.shareOfPipeWindow += bytes / admission.windowBytes;
  return tried;
}

/** @throws {OverloadedError} if the timer must wait. */
export function admitTimer(
  { admission }: PipeService,
  trial: Trial,
  timer: Timer,
  fire: () => Tried | null,
): Tried | null {
  if (!admission.judgesTimers) return fire();
  const tried = admission.refusalOfTimer(0, timer) === null ? fire() : null;
  const bytes = tried === null ? 0 : transitionBytesOf(tried.entry);
  const refusal = admission.refusalOfTimer(bytes, timer);
  if (refusal !== null) throw refusal;
  trial.shareOfPipeWindow += bytes / admission.windowBytes;
  return tried;
}
