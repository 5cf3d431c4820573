import type { LogIndex, NodeId } from "../core/entry.js";
import type { Comparison, Difference, EventBodies } from "../core/events.js";

/** One sentence, such as "the states differ at state.total: a, b against c; outvoted: c". */
export function describeComparison(comparison: Comparison): string {
  const { verdict, equalIndex, difference, outvoted, changedReplays, unchecked } = comparison;
  if (verdict === "equal") return `the states are equal at entry ${equalIndex}`;
  const reasons = [...new Set(Object.values(unchecked))];
  const membersWith = (reason: string): string =>
    Object.keys(unchecked)
      .filter((id) => unchecked[id] === reason)
      .join(", ");
  const findings = [
    ...(difference === null ? [] : [`the states differ ${placeOf(difference)}`]),
    ...(changedReplays.length === 0 ? [] : [`a restart has changed the state of ${changedReplays.join(", ")}`]),
    ...(outvoted.length === 0 ? [] : [`outvoted: ${outvoted.join(", ")}`]),
    ...reasons.map((reason) => `not compared: ${membersWith(reason)} (${reason})`),
  ];
  return findings.length === 0 ? "the states are not compared yet" : findings.join("; ");
}

/** Causes of a changed replay that don't look like an edit. */
const HIDDEN_CAUSES =
  "Another version of Node.js can have this effect too, if the reducer uses `**` or a function such as `Math.pow`, and so can another order of the keys in a timer's action";

export function describeDifference(event: EventBodies["StatesDiffer"], node: NodeId): string {
  const { index, equalIndex, isReplay } = event;
  if (isReplay)
    return (
      `the log of ${node} has led to another state at entry ${index} than before the restart: the reducer, the state machine or \`initial\` was edited, or is not deterministic. ${HIDDEN_CAUSES}. ` +
      "Put the code back and restart, before a snapshot makes the new state last. That also decides all actions since the edit anew, so those that only the new code accepts are lost, and those that only it refuses take effect. " +
      "To accept the new state, call `takeSnapshot()`; automatic snapshots may be put off until then. To change a reducer, add a migration; while you develop, delete the data. With `compare: { strict: false }`, a member always serves its replayed state"
    );
  const since = equalIndex > 0 ? `; they were equal at entry ${equalIndex}` : "";
  if (event.sqliteConflict !== undefined)
    return `the members' states differ ${placeOf(event)} (entry ${index}${since}); ${event.sqliteConflict}`;
  return `the members' states differ ${placeOf(event)} (entry ${index}${since}). They run different code, or code that is not deterministic, or some have started from old copies of their directories; \`rxraft compare\` shows the values`;
}

export function describeRefusedReplay(
  node: NodeId,
  index: LogIndex,
  serving: readonly NodeId[],
  version: number,
): string {
  const next = version + 1;
  return (
    `${node} does not serve, because its reducer decides past actions anew: its log has led to another state at entry ${index} than the members had agreed on. ` +
    `This start has changed no data, and the cluster goes on with ${serving.join(", ")}. Stop the rollout, and put the old code back on every member that has the edit, also on those that have started with it. ` +
    `Then ship the edit as a migration: \`version: ${next}, versionOf: () => ${version}, migrations: { ${next}: { before: oldReducer, up: (state) => state } }\`. ` +
    `If nothing was edited, the reducer is not deterministic. ${HIDDEN_CAUSES}. ` +
    "To serve the replayed state anyway, as when you roll back an edit that has served, give the node `compare: { strict: false }`"
  );
}

export function describeSuspension(node: NodeId): string {
  return `${node} serves nothing: it is suspended, because its log has led to another state than the members had agreed on; use another member. If the reducer was edited, start ${node} and the members that are down with the old code. Otherwise just start those members. ${HIDDEN_CAUSES}. To serve the replayed state anyway, give the node \`compare: { strict: false }\``;
}

export function describeKeptState(node: NodeId, index: LogIndex): string {
  return (
    `the reducer of ${node} was edited, or is not deterministic: its log now leads to another state at entry ${index}. ${node} goes on from the state that it had at its stop, so the edit changes only future actions. ${HIDDEN_CAUSES}. ` +
    "To change the stored state, add a migration. To have later edits decide the past anew, give the node `compare: { strict: false }`"
  );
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
  return `at ${path}: ${groups.map((group) => group.join(", ")).join(" against ")}`;
}
