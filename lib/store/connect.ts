import { distinctUntilChanged, map, startWith, type Subscription } from "rxjs";
import { OWN_MACHINE } from "../base/node-hook.js";
import { invariant } from "../core/invariant.js";
import type { NodeLimits } from "../node/engine/options.js";
import type { Node } from "../node/node.js";
import { requireCoordinationService } from "./coordination/coordination-service.js";
import { Firing } from "./coordination/firing.js";
import { PipeService } from "./coordination/pipes/pipe-service.js";
import { Stamps } from "./coordination/stamps.js";
import type { Timers } from "./coordination/timer-table.js";
import type { Host, StoreKind, StoreMember } from "./kind.js";
import type { Queries } from "./queries/interface.js";
import type { Reduced } from "./reducer/replicated-machine.js";
import type { LogRules } from "./sessions/log-rules.js";
import { pipeGate } from "./sessions/pipe-gate.js";
import { pipeWrite } from "./sessions/pipe-write.js";
import type { SessionCommand, SessionResult } from "./sessions/session-command.js";
import type { SessionLimits } from "./sessions/session-limits.js";
import { MachineWithSessions } from "./sessions/session-machine.js";
import { stampGate } from "./sessions/stamp-gate.js";
import { Wills } from "./sessions/wills.js";

export type StoreNode<S, A> = Node<SessionCommand<A>, SessionResult<Reduced>, void, S>;
export type StoreMachine<S, A> = MachineWithSessions<A, Reduced, void, S>;

/** A store's node and its parts, as `connectStore` has joined them. */
export interface Connected<S, A, M extends StoreMember<S, A> = StoreMember<S, A>> {
  readonly node: StoreNode<S, A>;
  readonly machine: StoreMachine<S, A>;
  readonly inLog: LogRules<Reduced>;
  readonly member: M;
}

export interface StoreSettings<S> extends Pick<
  NodeLimits,
  "requestTimeoutMs" | "maxPendingBytes" | "maxPendingProposals"
> {
  /** Reads the state, and waits for a leader. See `waitingRead`. */
  readonly read: StoreNode<S, unknown>["read"];
  readonly queries: Queries;
  /** The source of the ids of claims. A simulation supplies its own. */
  readonly random: () => number;
}

/** The state machine for the node of a store: that of its kind, with client sessions. */
export function machineOf<S, A>(kind: StoreKind<S, A>, limits: Partial<SessionLimits> = {}): StoreMachine<S, A> {
  const { machine, inLog, resultCodec, version, versionOf } = kind;
  const sessions = new MachineWithSessions(machine, { ...limits, resultCodec, version, versionOf }, inLog);
  return Object.assign(sessions, { [OWN_MACHINE]: true });
}

/**
 * Gives a node the parts of its store that work outside the log: the member of its kind, timers, wills and pipes. Call it
 * before the node starts, and create the store once it has.
 * @param machine `machineOf(kind)`, which the node runs.
 */
export function connectStore<S, A, M extends StoreMember<S, A>>(
  node: StoreNode<S, A>,
  machine: StoreMachine<S, A>,
  kind: StoreKind<S, A, M>,
): Connected<S, A, M> {
  const host = hostOf(node, machine);
  const { coordination, stamps } = host;
  const { timers, hasContext } = kind.inLog;
  const member = kind.attach(host);

  new Firing(coordination, timers, stamps, member.fireDue);
  coordination.lifetime.add(listParked(timers, host));
  const { sessionsChanged } = machine.watch;
  coordination.wills = new Wills(coordination, { timers, stamps, table: () => machine.table, sessionsChanged });
  if (hasContext) machine.stampWith(stamps);
  const pipes = new PipeService(coordination, node.internals, member.journaling, () => machine.isInStep);
  coordination.pipes = pipes;

  node.gate = pipeGate(pipes, hasContext ? stampGate(stamps, member.gate) : member.gate);
  node.write = member.write ?? pipeWrite(pipes);
  return { node, machine, inLog: kind.inLog, member };
}

/** A copy of the internals is enough, because only `tracer` and `coordination` ever change. */
function hostOf<S, A>(node: StoreNode<S, A>, machine: StoreMachine<S, A>): Host {
  const { comparer, internals, metrics } = node;
  invariant(comparer !== null, () => "the machine of a store has no `comparable`");
  return {
    ...internals,
    node,
    comparer,
    coordination: requireCoordinationService(node),
    stamps: new Stamps(metrics, internals, () => machine.table.now),
    table: () => (machine.isInStep ? machine.table : null),
    keyBytes: () => machine.table.keys.pageBytes,
    versionOf: (action) => machine.versionOf(action),
  };
}

function listParked(timers: Timers, { problems }: Host): Subscription {
  const hasParked = timers.changes.pipe(
    startWith(null),
    map(() => timers.hasParked),
    distinctUntilChanged(),
  );
  return hasParked.subscribe((has) => (has ? problems.raise("timerWaits") : problems.clear("timerWaits")));
}
