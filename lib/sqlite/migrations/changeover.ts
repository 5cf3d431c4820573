/** When and how a cluster changes from the rules of `openSqlite` to those of `openDatabase`. */
import { BASIS_FORMAT, EVOLUTION_FORMAT } from "../../base/formats.js";
import { isVoter, membersOf } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";
import { isRestoredIndex } from "../../core/restored.js";
import { NO_HEAD } from "../../store/sessions/basis.js";
import type { Host } from "../../store/sessions/hosting.js";
import type { SqliteMachine } from "../machine.js";
import type { Changeover } from "../entries/effects.js";

/** The head of a database that has just changed over, or was imported. */
export const FIRST_HEAD = "@0";

const CALL = { timeoutMs: 3_000, traceparent: null };

/** Says why this member can't log the changeover; null if it can, or need not. The rows can still be read. */
export function obstacleToChangeover(machine: SqliteMachine): string | null {
  const { takenName, pending } = machine;
  if (takenName === null || pending !== null) return null;
  return `the database takes no writes, because rxraft needs the name ${takenName}; append a migration that renames it, such as ALTER TABLE ${takenName} RENAME TO reminders, and use the new name in your code`;
}

/**
 * The members that may still run `openSqlite`, and would fail at the changeover. A new database has no such members.
 * After a restore, the members that have yet to join have no data, and may never start.
 */
export function membersBeforeChangeover(host: Host, machine: SqliteMachine): NodeId[] {
  if (machine.logsEffects || machine.version === 0 || !machine.isOpen) return [];
  const { membership, lastLog } = host.internals.stream.fold.current;
  const configuration = membership.effective;
  const hasYetToJoin = (id: NodeId): boolean =>
    isRestoredIndex(lastLog.index) && !isVoter(configuration, id) && configuration.nodes[id]?.autoPromote === true;
  return membersOf(configuration).filter((id) => {
    if (id === host.node.id) return false;
    const facts = machine.disk.peers.get(id);
    return facts === undefined ? !hasYetToJoin(id) : facts.runsOpenDatabase !== true;
  });
}

/**
 * Logs the changeover. If the application has taken a name that it needs, logs the next migration instead, by the rules
 * of `openSqlite`. Several members may do that at once, because a second entry of either kind has no effect.
 */
export async function stepToChangeover(host: Host, machine: SqliteMachine): Promise<void> {
  if (machine.takenName !== null) {
    await host.submit({ type: "plain", format: EVOLUTION_FORMAT, command: machine.pending }, CALL);
    return;
  }
  const command: Changeover = { kind: "changeover" };
  await host.submit(
    { type: "plain", format: BASIS_FORMAT, command, basis: { after: NO_HEAD, head: FIRST_HEAD } },
    CALL,
  );
}
