import type { RaftEvent } from "../../../../lib/core/events.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { ServerRun } from "../../../../lib/testing/simulation/run.js";
import type { WrongReducer } from "./wrong-reducer.js";

/** Checks that a node raises no alarm about the members' states, unless a reducer is wrong on purpose. */
export function watchForAlarms({ node, server: { id, cluster } }: ServerRun, wrongReducer: WrongReducer | null): void {
  const check = (event: RaftEvent): void => {
    if (wrongReducer?.explains(id, event) === true) return;
    must(!isAlarm(event), "no healthy run raises an alarm", () => `${id} publishes ${JSON.stringify(event)}`);
  };
  node.events.subscribe({
    next: (event) => cluster.guard(() => check(event)),
    error: () => undefined, // the server judges the failure of its node
  });
}

function isAlarm(event: RaftEvent): boolean {
  if (event.type === "MigrationFailed") return event.reason !== "timedOut";
  if (event.type === "ComparisonChanged")
    return event.comparison.verdict === "differ" || event.comparison.outvoted.length > 0;
  return event.type === "StatesDiffer" || event.type === "InitialIgnored";
}
