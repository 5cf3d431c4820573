import { passComparable } from "../../../base/comparable.js";
import { DATABASE } from "../../../base/database.js";
import type { DiskMachine } from "../../../base/disk-machine.js";
import { ConfigError } from "../../../base/errors.js";
import type { StateMachine } from "../../../base/ports.js";
import { noteWrapper } from "../../../base/running-machines.js";
import { MarkedDatabase } from "./marked-database.js";
import type { OwnDatabase } from "./own-database.js";

const METHODS = ["open", "apply", "sync", "snapshot", "restore", "close"] as const;

/**
 * Makes the `stateMachine` of a node from a machine that keeps its state in a database. The node opens and closes the
 * database, and never deletes it. A restart goes on where the database stands, and a start that finds the wrong
 * database is refused. In place of snapshots, the node saves small checkpoints. It copies the whole state only for a
 * peer or a backup, and needs room for one such copy in its data directory.
 *
 * Pass the result to a node or to `withSessions`, and don't call it yourself. To add behaviour, wrap `machine`.
 *
 * If the database is missing or old, the node rebuilds it, provided that it has a full snapshot or the whole log.
 *
 * @throws {ConfigError} if `machine` lacks a method.
 * @example
 * const stateMachine = withSessions(onDisk(new Ledger('./data/a/state')), { resultCodec: msgpackCodec() });
 * const node = await openRaftNode({ id: 'a', peers, dataDir: './data/a', stateMachine });
 */
export function onDisk<C, R, Q = never, A = never>(machine: DiskMachine<C, R, Q, A>): StateMachine<C, R, Q, A> {
  return onDiskInParts(machine, null);
}

/** Like `onDisk`, also for a database of rxraft itself. */
export function onDiskInParts<C, R, Q, A>(
  machine: DiskMachine<C, R, Q, A>,
  own: OwnDatabase<C, R> | null,
): StateMachine<C, R, Q, A> {
  const given = Object(machine) as Readonly<Record<string, unknown>>;
  const missing = METHODS.filter((method) => typeof given[method] !== "function");
  if (missing.length > 0)
    throw new ConfigError([
      { option: "machine", value: machine, allowed: `an object that has ${missing.join("(), ")}()` },
    ]);
  const database = new MarkedDatabase(machine, own);
  const stateMachine: StateMachine<C, R, Q, A> = {
    apply: (batch) => database.apply(batch),
    snapshot: () => database.snapshot(),
    copiesState: machine.copiesState,
    restore: (chunks) => database.restore(chunks),
    reset: () => database.reset(),
    ...(machine.prepare && { prepare: machine.prepare.bind(machine) }),
    ...(machine.query && { query: machine.query.bind(machine) }),
  };
  passComparable(machine, stateMachine);
  noteWrapper(machine, stateMachine);
  return Object.assign(stateMachine, { [DATABASE]: database });
}
