/** When and how a cluster changes from the rules of `openSqlite` to those of `openDatabase`. */
import { BASIS_FORMAT } from "../../base/formats.js";
import { limitsOf } from "../../base/limits.js";
import type { NodeId } from "../../core/entry.js";
import type { Lead } from "../../node/comparison/context.js";
import { NO_HEAD } from "../../store/sessions/basis.js";
import type { Host } from "../../store/sessions/hosting.js";
import type { SqliteMachine } from "../machine.js";
import type { Changeover } from "../entries/effects.js";

/** The head of a database that has just changed over, or was imported. */
export const FIRST_HEAD = "@0";

const CALL_MS = 3_000;

/** Says why the leader must not log the changeover yet; null if it may. */
export function obstacleToChangeover(lead: Lead, machine: SqliteMachine): string | null {
  const awaited = awaitedMembers(lead);
  if (awaited.length > 0)
    return `it waits for ${awaited.join(", ")}; start each of them with openDatabase, or remove a member that is gone for good`;
  return obstacleInData(lead.comparison, machine);
}

/** The members that are not known to run `openDatabase`. */
export function awaitedMembers({ silent, migrations, loggingEffects }: Lead): NodeId[] {
  return [...new Set([...silent, ...migrations.keys()])].filter((id) => !loggingEffects.includes(id)).sort();
}

/** Says what prevents the changeover even if no member is missing; null if nothing does. */
export function obstacleInData(comparison: Lead["comparison"] | null, machine: SqliteMachine): string | null {
  if (comparison?.verdict === "differ") return "the members differ; run `rxraft compare`, and replace the wrong member";
  // Afterwards, every member with that text would refuse all calls.
  if (machine.refusal !== null) return `migration ${machine.version + 1} was refused; correct or remove it`;
  return machine.hasTimersTable ? "rxraft needs the name raft_timers; rename that table with openSqlite" : null;
}

/** An older rxraft stops at this entry, and so never meets one with a basis. A second changeover is stale. */
export async function logChangeover(host: Host): Promise<void> {
  const { whenFormat, clock } = host.internals;
  await whenFormat(BASIS_FORMAT, limitsOf("upgrade", {}, CALL_MS, clock));
  const command: Changeover = { kind: "changeover" };
  const basis = { after: NO_HEAD, head: FIRST_HEAD };
  await host.submit({ type: "plain", format: BASIS_FORMAT, command, basis }, { timeoutMs: CALL_MS, traceparent: null });
}
