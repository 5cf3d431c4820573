import { pathText } from "../../../base/codec/path.js";
import type { Transition } from "../../../store/transitions.js";
import type { ChangeSummary, TransitionSummary } from "../../../remote/watch/inspection.js";
import { ABSENT, type Change, changesBetween } from "./changes.js";
import { cut, excerptOf } from "./excerpt.js";

/** The most characters of an action, a result, a refusal, a statement, or the values of a statement. */
const LONG = 1_000;
/** The most characters of a name, a path, or a changed value. */
const SHORT = 300;
/** The most changes or statements of one transition. */
const MAX_DETAILS = 20;

/** Has a bounded size, and keeps no state alive. */
export function summaryOf(transition: Transition, id: string, appliedAt: number, isLate: boolean): TransitionSummary {
  const { index, origin, now, user, timer, refusal, statements } = transition;
  // The state of a snapshot shares nothing with the one before, so a comparison would walk both whole.
  const hasChanges = "after" in transition && origin !== "snapshot";
  const changes = hasChanges ? changesBetween(transition.before, transition.after, MAX_DETAILS + 1) : undefined;
  return {
    id,
    index,
    origin,
    appliedAt,
    isLate: isLate || undefined,
    now,
    user: user === undefined ? undefined : cut(user, SHORT),
    timer: timer === undefined ? undefined : cut(timer, SHORT),
    action: "action" in transition ? excerptOf(transition.action, LONG) : undefined,
    refusal: refusal === undefined ? undefined : cut(refusal, LONG),
    value: transition.value === undefined ? undefined : excerptOf(transition.value, LONG),
    changes: changes?.slice(0, MAX_DETAILS).map(changeSummaryOf),
    statements: statements
      ?.slice(0, MAX_DETAILS)
      .map(({ text, values, ...outcome }) => ({ text: cut(text, LONG), values: excerptOf(values, LONG), ...outcome })),
    hasMore: ((changes ?? statements)?.length ?? 0) > MAX_DETAILS || undefined,
  };
}

function changeSummaryOf({ keys, before, after }: Change): ChangeSummary {
  const excerpt = (value: unknown): string | undefined => (value === ABSENT ? undefined : excerptOf(value, SHORT));
  const path = cut(pathText(keys.map((key) => cut(key, SHORT))), SHORT);
  return { path, before: excerpt(before), after: excerpt(after) };
}
