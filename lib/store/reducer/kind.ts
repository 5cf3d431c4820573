import { msgpackCodec } from "../../base/codec/index.js";
import { PROTOTYPE_FORMAT } from "../../base/formats.js";
import type { Codec } from "../../base/ports.js";
import type { Host, StoreKind, StoreMember } from "../kind.js";
import { sessionCodec } from "../sessions/session-codec.js";
import { ReducerMigrator } from "./migrator.js";
import { LostWrites } from "./lost-writes.js";
import { refuseNewFields } from "./new-fields.js";
import type { Reduced, ReducerMachine } from "./replicated-machine.js";

/** The kind of store that `openReplicated` opens. */
export function reducerKind<S, A>(machine: ReducerMachine<S, A>, actionCodec: Codec<A>): StoreKind<S, A> {
  const { version = 0, versionOf } = machine.evolution.program;
  return {
    machine,
    inLog: machine["~inLog"],
    version,
    versionOf,
    resultCodec: msgpackCodec<Reduced>(),
    commandCodec: sessionCodec(actionCodec, version),
    attach: (host) => memberOf(host, machine, actionCodec),
  };
}

function memberOf<S, A>(host: Host, machine: ReducerMachine<S, A>, actionCodec: Codec<A>): StoreMember<S, A> {
  const { evolution, held } = machine;
  const { version = 0, stateCodec } = evolution.program;
  machine.warn = host.warn;
  return {
    gate: evolution.isLogged ? new ReducerMigrator(host, machine as ReducerMachine<unknown, unknown>).asGate() : null,
    write: null,
    fireDue: null,
    journaling: { journal: held.recorder.journal },
    start() {
      const { state } = held.stored();
      evolution.upToDate(state); // throws if a migration is missing or fails
      refuseNewFields(evolution, state);
      held.lostWrites = new LostWrites();
    },

    current: machine.current,
    feed: held.recorder.feed,
    position: () => (evolution.formOf().isFrozen ? held.stored() : { index: held.stored().index }),
    isMutable: stateCodec !== undefined,

    actionCodec,
    format: stateCodec === undefined ? PROTOTYPE_FORMAT : 0,
    commandOf: (action) => action,
    valueCodec: held.options.result === undefined ? null : held.resultCodec,
    exceptions: held.exceptions,
    toldOutcome: (outcome, index) => held.toldOutcome(outcome, index),
    refuser: undefined,

    queryContext: (state, user) => ({ state, user }),
    answerOnce: (query) => query(),
    tableVersions: undefined,
    answersVersion: () => version,
    isStateReady() {
      evolution.upToDate(held.state); // throws if a migration fails
      return true;
    },
    needsMigration: () => false,
  };
}
