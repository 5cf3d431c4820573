import type { Clock, Codec, StateMachine, Storage, Transport } from "../../base/ports.js";
import type { RaftCore } from "../../core/raft.js";
import type { CallWatch } from "./call-watch.js";
import type { CommandRun } from "./command-runs.js";
import type { NodeLimits } from "./options.js";
import type { TurnLoop } from "./turn-loop.js";

/** The core, the adapters and the services that the parts of a running node share. */
export interface NodeContext {
  readonly core: RaftCore;
  readonly clock: Clock;
  readonly storage: Storage;
  readonly transport: Pick<
    Transport,
    "send" | "hasInbound" | "hasOnlyInbound" | "flush" | "maxPayloadBytes" | "socketAddresses"
  >;
  readonly stateMachine: StateMachine<unknown, unknown, unknown, unknown> | RemoteMachine;
  readonly commandCodec: Codec<unknown>;
  readonly limits: NodeLimits;
  readonly watch: CallWatch;
  readonly loop: Pick<TurnLoop, "enqueue" | "report" | "noticeSuspension" | "publishReports" | "suspendedAt">;
  /**
   * Stops the node after a fatal error in `operation`. An `OutdatedError` is not fatal: the node stops applying
   * entries, but keeps running.
   */
  readonly fail: (operation: string, error: unknown) => void;
}

export const APPLY_RUNS = Symbol("applyRuns");

/** A state machine in another thread. It takes commands as they are in the log, and their results stay there. */
export interface RemoteMachine extends Omit<StateMachine<unknown, unknown, unknown, unknown>, "apply"> {
  /** Resolves with as many places as the state machine has returned results. */
  [APPLY_RUNS](runs: readonly CommandRun[]): Promise<readonly undefined[]>;
  /** How long the latest batch has blocked that thread. */
  readonly blockedMs: number;
}

/**
 * Called when a snapshot could not be saved. Stops the node if its storage has failed permanently. The check is an
 * empty write, which storage rejects after a permanent failure. Normally the next write to the log would reveal the
 * failure, but a follower that receives only snapshots makes no such write.
 */
export function checkStorage({
  storage,
  fail,
}: Pick<NodeContext, "fail"> & { readonly storage: Pick<Storage, "append"> }): void {
  storage
    .append({ id: 0, hardState: null, truncateAfter: null, entries: [] })
    .catch((error: unknown) => fail("saveSnapshot", error));
}
