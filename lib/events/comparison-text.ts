import { START_AFRESH } from "../base/development-advice.js";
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

const CAUSES =
  "The cause is an edit of the reducer, `initial` or the state machine, code that is not deterministic, another version of Node.js (which may change the result of `**` or `Math.pow`), or an edited `comparable` or `stateCodec`";
/** The ways out of a changed replay, other than the old code. */
const OTHER_WAYS_OUT =
  "If only `comparable` or `stateCodec` was edited, raise `version`. If no code gives the old state, or you are undoing an edit that has served, accept the replayed state, which may lack writes: copy the data directories, start each member with `compare: { strict: false }`, and once `rxraft compare` finds them equal, call `takeSnapshot()` on each";

export function describeDifference(event: EventBodies["StatesDiffer"], node: NodeId): string {
  const { index, equalIndex, isReplay } = event;
  if (isReplay)
    return (
      `the log of ${node} has led to another state at entry ${index} than before the restart. ${CAUSES}. ` +
      "A member that refuses this state says what to do in its DivergedError. If it serves the state, and you want that, call `takeSnapshot()` on each member. Going back to the old code loses the actions that it has served and only the new code accepts"
    );
  const since = equalIndex > 0 ? `; they were equal at entry ${equalIndex}` : "";
  if (event.sqliteConflict !== undefined)
    return `the members' states differ ${placeOf(event)} (entry ${index}${since}); ${event.sqliteConflict}`;
  return `the members' states differ ${placeOf(event)} (entry ${index}${since}). They run different code, or code that is not deterministic, or some have started from old copies of their directories; \`rxraft compare\` shows the values`;
}

/** @param version that of the old reducer; null for another state machine. */
export function describeRefusedReplay(
  node: NodeId,
  index: LogIndex,
  serving: readonly NodeId[],
  version: number | null,
): string {
  const others = serving.length === 0 ? "" : `, and the cluster goes on with ${serving.join(", ")}`;
  const edit =
    version === null
      ? "Then ship the edit under a higher `version`, and let it change only the commands of that version"
      : `Then ship the edit as a migration: \`version: ${version + 1}, versionOf: () => ${version}, migrations: { ${version + 1}: { before: oldReducer, up: (state) => state, timers: (action) => action } }\``;
  return (
    `${node} does not serve, because its log has led to another state at entry ${index} than before the restart. This start has changed no data${others}. ${CAUSES}. ` +
    `To lose nothing, put the old code back on every member that has the edit, also on those that have started with it. ${edit}. ${OTHER_WAYS_OUT}. ${START_AFRESH}`
  );
}

export function describeSuspension(node: NodeId): string {
  return (
    `${node} serves nothing: it is suspended, because its log has led to another state than before the restart. ${CAUSES}. ` +
    `To lose nothing, restart ${node} and the members that are down with the old code. Then ship an edit as a migration, or under a higher \`version\`. ${OTHER_WAYS_OUT}. ${START_AFRESH}`
  );
}

/** @param conflict see the event `SqliteVersionsChanged`. */
export function describeOutvoted(node: NodeId, conflict: string | null): string {
  const advice =
    conflict ??
    `\`rxraft compare\` shows the difference. If ${node} runs other code or another \`comparable\`, restart it with that of the majority. If the difference is harmless, list its path in \`compare.ignore\`. Otherwise replace its disk`;
  return `a majority has another state than ${node}, so ${node} refuses calls; use another member. It may have the only copy of some writes, so first back it up to a new file, with \`POST /backup?consistency=stale\` or that consistency in \`saveBackup\`. ${advice}`;
}

export function describeKeptState(node: NodeId, index: LogIndex): string {
  return (
    `the reducer of ${node} was edited, or is not deterministic: its log now leads to another state at entry ${index}. ${node} goes on from the state that it had at its stop, so the edit changes only future actions. Another version of Node.js can have this effect too, if the reducer uses \`**\` or \`Math.pow\`. ` +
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
