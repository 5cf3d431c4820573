import { noop } from "rxjs";
import type { Codec, StateMachine } from "../base/ports.js";
import { onDiskInParts } from "../node/engine/databases/on-disk.js";
import type { LogIndex } from "../core/entry.js";
import { refusalAt } from "../store/exceptions.js";
import type { Host, StoreKind } from "../store/kind.js";
import { type Reduced, shortenedForKey } from "../store/reducer/replicated-machine.js";
import { ActionGaps } from "../store/sessions/action-gaps.js";
import { Refusals } from "../store/sessions/refusals.js";
import type { SessionCommand } from "../store/sessions/session-command.js";
import type { MemberProgram, SqliteState } from "./base/program.js";
import { DatabaseMember } from "./database-member.js";
import { actionCodec, newCallOf, outcomeCodec, valueCodec } from "./entries/calls.js";
import { isKind } from "./entries/effects.js";
import { actionIn } from "./entries/transitions.js";
import type { SqliteMachine } from "./machine.js";
import type { SqliteMember } from "./store.js";

type Member<A> = SqliteMember<A> & { readonly database: DatabaseMember };

/**
 * The kind of store that `openDatabase` opens. Its callers dispatch actions of the type `A`, and its machine gets the
 * entries that `DatabaseMember` makes of them.
 */
export function databaseKind<A>(
  machine: SqliteMachine,
  program: MemberProgram,
  commandCodec: Codec<SessionCommand<A>>,
): StoreKind<SqliteState, A, Member<A>> {
  return {
    machine: onDiskInParts(machine, machine) as StateMachine<A, Reduced, void, SqliteState>,
    inLog: {
      timers: machine.timers,
      refusals: new Refusals({
        isAction: (command) => actionIn(command) !== null,
        hasOutcome: (command) => isKind("effect", command),
        told: toldOutcome,
      }),
      actionGaps: new ActionGaps(machine.current, ({ command }) => actionIn(command) !== null),
      type: "database",
      hasContext: true,
      shortened: shortenedForKey,
      noteBasis: (basis, isStale, entry) => machine.member?.noteBasis(basis, isStale, entry),
      beforeRestore: noop,
    },
    version: program.migrations.length,
    versionOf: () => 0, // no entry stops an older program
    resultCodec: outcomeCodec,
    commandCodec,
    attach: (host) => memberOf(host, machine, program),
  };
}

function memberOf<A>(host: Host, machine: SqliteMachine, program: MemberProgram): Member<A> {
  const database = new DatabaseMember({ host, machine, program });
  return {
    database,
    machine,
    program,

    gate: database,
    write: (command, options) => database.write(command, options),
    fireDue: (limit, limits) => database.fireDue(limit, limits),
    journaling: machine.journaling,
    start: () => database.start(),

    current: machine.current,
    feed: machine.transitions,
    position: () => ({ index: machine.current.value.index }),
    isMutable: false,

    actionCodec: actionCodec as Codec<A>,
    format: 0,
    commandOf: (action, user, hasOptions) => newCallOf(program, action, user, hasOptions),
    valueCodec,
    exceptions: machine.exceptions,
    toldOutcome,
    refuser: "store",

    queryContext: (_state, user) => ({ sql: machine.sql, orm: machine.access.orm, user }),
    answerOnce: (query) => machine.answerOnce(query),
    tableVersions: machine.tracker.versions,
    answersVersion: () => Math.min(machine.version, program.migrations.length),
    isStateReady() {
      if (database.isWaiting) return false;
      database.check(); // throws if this member must answer no query
      return true;
    },
    needsMigration: (error) => database.needsMigration(error),
  };
}

function toldOutcome(outcome: Reduced, index: LogIndex): Reduced {
  return outcome.ok ? outcome : { ok: false, message: refusalAt(outcome.message, index) };
}
