import type { LogIndex, NodeId } from "../core/entry.js";
import type { Comparison, Difference, EventBodies } from "../core/events.js";

/** One sentence, such as "the states differ at state.total: a, b against c; outvoted: c". */
export function describeComparison(comparison: Comparison): string {
  const { verdict, equalIndex, difference, outvoted, changedReplays, unchecked } = comparison;
  if (verdict === "equal") return `the states are equal at entry ${equalIndex}`;
  const reasons = [...new Set(Object.values(unchecked))];
  const membersWith = (reason: string): string =>
    listed(Object.keys(unchecked).filter((id) => unchecked[id] === reason));
  const findings = [
    ...(difference === null ? [] : [`the states differ ${placeOf(difference)}`]),
    ...(changedReplays.length === 0 ? [] : [`a restart has changed the state of ${listed(changedReplays)}`]),
    ...(outvoted.length === 0 ? [] : [`outvoted: ${listed(outvoted)}`]),
    ...reasons.map((reason) => `not compared: ${membersWith(reason)} (${reason})`),
  ];
  return findings.length === 0 ? "the states are not compared yet" : findings.join("; ");
}

export function describeDifference(event: EventBodies["StatesDiffer"], node: NodeId): string {
  const { index, equalIndex, isReplay } = event;
  if (isReplay)
    return (
      `the log of ${node} has led to another state at entry ${index} than before the restart: the reducer, the state machine or \`initial\` was edited, or is not deterministic. ` +
      "Put the code back and restart, before a snapshot makes the new state last. To change a reducer, add a migration; while you develop, delete the data"
    );
  const since = equalIndex > 0 ? `; they were equal at entry ${equalIndex}` : "";
  if (event.sqliteConflict !== undefined)
    return `the members' states differ ${placeOf(event)} (entry ${index}${since}); ${event.sqliteConflict}`;
  return `the members' states differ ${placeOf(event)} (entry ${index}${since}). They run different code, or code that is not deterministic; \`rxraft compare\` shows the values`;
}

export function describeNotCompared(reason: string): string {
  return `this member's state is not compared with the others', so a difference would go unnoticed: ${reason}. To do without the checks, give the node \`compare: false\``;
}

export function describeLackOfTime(index: LogIndex): string {
  return (
    `the reducer has got 0 as \`now\` for entry ${index}, which was logged without \`context: true\`, so stored times may be of 1970. ` +
    "Put the old code back and restart. Then take a snapshot before you change the code, or keep the old reducer as `before` of a migration"
  );
}

export function placeOf({ path, groups }: Pick<Difference, "path" | "groups">): string {
  return `at ${path}: ${groups.map(listed).join(" against ")}`;
}

function listed(ids: readonly NodeId[]): string {
  return ids.join(", ");
}
