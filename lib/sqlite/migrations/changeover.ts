/** When and how a cluster changes from the rules of `openSqlite` to those of `openDatabase`. */
import { BASIS_FORMAT } from "../../base/formats.js";
import { NO_HEAD } from "../../store/sessions/basis.js";
import type { Host } from "../../store/sessions/hosting.js";
import type { SqliteMachine } from "../machine.js";
import type { Changeover } from "../entries/effects.js";

/** The head of a database that has just changed over, or was imported. */
export const FIRST_HEAD = "@0";

const CALL_MS = 3_000;

/** Says what prevents the changeover; null if nothing does. The rows can still be read and backed up. */
export function obstacleToChangeover(machine: SqliteMachine): string | null {
  return !machine.logsEffects && machine.isOpen && machine.hasTimersTable
    ? "rxraft needs the name raft_timers; take a backup, export it, rename that table, and import the file"
    : null;
}

/** An older rxraft stops at this entry, and so never meets one with a basis. A second changeover is stale. */
export async function logChangeover(host: Host): Promise<void> {
  const command: Changeover = { kind: "changeover" };
  const basis = { after: NO_HEAD, head: FIRST_HEAD };
  await host.submit({ type: "plain", format: BASIS_FORMAT, command, basis }, { timeoutMs: CALL_MS, traceparent: null });
}
