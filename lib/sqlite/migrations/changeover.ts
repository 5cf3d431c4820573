/** When and how a cluster changes from the rules of `openSqlite` to those of `openDatabase`. */
import { BASIS_FORMAT, EVOLUTION_FORMAT } from "../../base/formats.js";
import { membersOf } from "../../core/configuration.js";
import { isRestoredIndex } from "../../core/restored.js";
import { describeAwaited } from "../../events/problems/state-rules.js";
import { NO_HEAD } from "../../store/sessions/basis.js";
import type { Host } from "../../store/kind.js";
import type { SqliteMachine } from "../machine.js";
import type { Changeover } from "../entries/effects.js";

/** The head of a database that has just changed over, or was imported. */
export const FIRST_HEAD = "@0";

const CALL = { timeoutMs: 3_000, traceparent: null, isMigration: true };

/** Says why this member's program can't change over; null if it can, or need not. The rows can still be read. */
export function obstacleToChangeover(machine: SqliteMachine): string | null {
  const { logsEffects, pending, refusal, takenName, version } = machine;
  if (logsEffects || pending !== null) return null;
  // After the changeover, a member with that text would refuse its reads too.
  if (refusal !== null) return `migration ${version + 1} was refused; correct or remove it`;
  if (takenName === null) return null;
  return `rxraft needs the name ${takenName}; stop all members, append a migration that renames it, such as ALTER TABLE ${takenName} RENAME TO reminders, and use the new name in your code`;
}

/** Says which members may still run `openSqlite`, and would fail at the changeover; null if none does. */
export function delayOfChangeover(host: Host, machine: SqliteMachine): string | null {
  if (machine.logsEffects || machine.version === 0 || !machine.isOpen) return null; // a new database has no such members
  const { membership, lastLog } = host.stream.fold.current;
  const { voters, nodes } = membership.effective;
  // The members that have yet to join a restored cluster have no data, and may never start.
  const isRestoredAlone = isRestoredIndex(lastLog.index) && voters.length === 1 && voters[0] === host.node.id;
  const awaited = membersOf(membership.effective).filter((id) => {
    if (id === host.node.id) return false;
    const facts = machine.disk.peers.get(id);
    if (facts !== undefined) return facts.runsOpenDatabase !== true;
    return !(isRestoredAlone && nodes[id]?.autoPromote === true);
  });
  return awaited.length === 0 ? null : describeAwaited(awaited);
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
