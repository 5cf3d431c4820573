/**
 * The one seam between a node, a store and its kind. There are two kinds: `reducerKind` and `databaseKind`.
 *
 *     node ──► Host ──► StoreKind.attach ──► StoreMember ──► ReplicatedStore
 *
 * `connectStore` draws these arrows.
 */
import type { BehaviorSubject } from "rxjs";
import type { CommandGate, Propose } from "../base/node-hook.js";
import type { Codec, StateMachine } from "../base/ports.js";
import type { LogIndex } from "../core/entry.js";
import type { NodeInternals } from "../events/internals.js";
import type { Comparer } from "../node/comparison/comparer.js";
import type { RaftNode } from "../node/raft-node.js";
import type { CoordinationService } from "./coordination/coordination-service.js";
import type { FireDue } from "./coordination/firing.js";
import type { Journaling } from "./coordination/pipes/pipe-service.js";
import type { Stamps } from "./coordination/stamps.js";
import type { TableVersions } from "./queries/table-versions.js";
import type { Reduced } from "./reducer/replicated-machine.js";
import type { Shown } from "./reducer/shown-state.js";
import type { LogRules } from "./sessions/log-rules.js";
import type { SessionCommand } from "./sessions/session-command.js";
import type { SessionMachineOptions } from "./sessions/session-machine.js";
import type { SessionTable } from "./sessions/session-table.js";
import type { MachinePosition } from "./startup-gap.js";
import type { TransitionFeed } from "./transition-feed.js";

/** What a node gives to the parts of its store. */
export interface Host extends Omit<NodeInternals, "tracer"> {
  readonly node: Pick<RaftNode<never, unknown, unknown, unknown>, "id" | "metrics" | "read" | "takeSnapshot">;
  readonly comparer: Comparer;
  readonly coordination: CoordinationService;
  readonly stamps: Stamps;
  /** The sessions; null while the machine has not reached the same entry as they have. */
  readonly table: () => Readonly<Pick<SessionTable, "head" | "neededVersion" | "hasAnswerFor">> | null;
  /** See `KeyTable.pageBytes`. */
  readonly keyBytes: () => number;
  /** The version that an action needs. */
  readonly versionOf: (action: never) => number;
}

/** A reducer or a database: all that is needed to create its node. Each kind serves one node. */
export interface StoreKind<S, A, M extends StoreMember<S, A> = StoreMember<S, A>> extends Pick<
  SessionMachineOptions<Reduced, A>,
  "resultCodec" | "versionOf"
> {
  readonly machine: StateMachine<A, Reduced, void, S>;
  readonly inLog: LogRules<Reduced>;
  readonly version: number;
  /** The codec of the node. */
  readonly commandCodec: Codec<SessionCommand<A>>;
  /** Gets the node before it starts, because the replay needs the member. */
  attach(host: Host): M;
}

/** The kind on its node: what the store, and what serves the store's clients, need of it. */
export interface StoreMember<S, A> {
  /** Holds back the commands that need a migration; null if none can. */
  readonly gate: CommandGate | null;
  /**
   * Takes the commands of `node.propose`: a database runs each call first, and proposes what it has written. Null if the
   * log gets the actions themselves. `commandCodec` must then be the `sessionCodec` of `actionCodec`.
   */
  readonly write: Propose | null;
  /** Null if a `fire` entry lets every member run the actions of the due timers. */
  readonly fireDue: FireDue | null;
  readonly journaling: Journaling;
  /** Runs once the node has the state of its previous run. If it throws, the node stops. */
  readonly start: () => void;

  /** Emits after each batch, and after each restore. */
  readonly current: BehaviorSubject<Shown<S>>;
  readonly feed: Pick<TransitionFeed<S, unknown>, "values" | "beginWith">;
  readonly position: () => MachinePosition<S>;
  /** True if the reducer may change a state in place, as it may with a `stateCodec`. */
  readonly isMutable: boolean;

  readonly actionCodec: Codec<A>;
  /** See `SessionSettings.format`. */
  readonly format: number;
  /** Makes the command for the action of a client. @param hasOptions see misplaced-options.ts. */
  readonly commandOf: (action: unknown, user: string, hasOptions: boolean) => unknown;
  /** Decodes the `value` of a dispatch; null if it has none. */
  readonly valueCodec: Codec<unknown> | null;
  /** The latest exceptions of actions, by index. They are not replicated: a stack differs from node to node. */
  readonly exceptions: Pick<ReadonlyMap<LogIndex, unknown>, "has" | "get">;
  /** Turns the stored outcome of an action into the one that its caller gets, which never has the text of a bug. */
  readonly toldOutcome: (outcome: Reduced, index: LogIndex) => Reduced;
  /** Whom an `ActionRefusedError` names, if the store has no reducer. */
  readonly refuser: "store" | undefined;

  /** Makes the first argument of a query. */
  readonly queryContext: (state: S, user: string) => unknown;
  /** Runs each query that is not followed. */
  readonly answerOnce: (query: () => unknown) => unknown;
  /** Undefined if each change runs all followed queries. */
  readonly tableVersions: TableVersions | undefined;
  /** The version whose shape the answers of queries have now. */
  readonly answersVersion: () => number;
  /** False if a read would wait for a migration. Throws what a read would throw because of the state. */
  readonly isStateReady: () => boolean;
  /** True if a followed query that has thrown this error should wait for a migration. */
  readonly needsMigration: (error: unknown) => boolean;
}
