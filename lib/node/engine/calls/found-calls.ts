import { scheduleLimit } from "../../../base/calendar.js";
import { PendingCall } from "../../../base/call.js";
import { ConfigError, StoppedError, TimeoutError } from "../../../base/errors.js";
import type { CallSignal } from "../../../base/ports.js";
import type { TurnOutput } from "../../../core/turn.js";
import type { NodeContext } from "../context.js";

export interface FoundRequest {
  readonly type: "found";
  readonly timeoutMs: number;
}

/** The pending calls of `found`. With `founding: 'manual'`, the core may found a cluster only while there is one. */
export class FoundCalls {
  private readonly pending = new Set<PendingCall<boolean>>();
  /** True if this node has written the first entry during the pending calls. */
  private hasFounded = false;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "loop">,
    private readonly diagnose: () => string,
  ) {}

  async found(timeoutMs: number, signal: CallSignal | undefined): Promise<boolean> {
    const { clock, core, loop } = this.node;
    if (core.persistedIndex > 0) return false;
    this.checkIsFirstFounder();
    const call = new PendingCall<boolean>(clock.now(), timeoutMs);
    const cancelTimer = scheduleLimit(clock, timeoutMs, () =>
      call.reject(new TimeoutError("found", timeoutMs, { diagnosis: this.diagnose() })),
    );
    call.whenDone(() => {
      cancelTimer();
      this.pending.delete(call);
      if (this.pending.size === 0) loop.enqueue({ type: "permitFounding", isPermitted: false });
    });
    if (signal !== undefined) call.watch(signal, () => call.reject(signal.reason));
    this.pending.add(call);
    loop.enqueue({ type: "permitFounding", isPermitted: true });
    return call.promise;
  }

  /** Resolves the calls once the node has data on its disk, whoever has founded the cluster. */
  settle({ events }: TurnOutput): void {
    if (this.pending.size === 0) return;
    this.hasFounded ||= events.some(({ type }) => type === "ClusterBootstrapped");
    if (this.node.core.persistedIndex > 0) for (const call of this.pending) call.resolve(this.hasFounded);
  }

  end(state: "stopped" | "failed"): void {
    for (const call of this.pending) call.reject(new StoppedError(state));
  }

  private checkIsFirstFounder(): void {
    const { id, founding, configuration } = this.node.core;
    if (configuration.voters.length > 0) return; // the first entry is on its way to the disk
    const [first] = founding?.configuration.voters ?? [];
    if (first === undefined) {
      const allowed = "the members of the new cluster, because a node without `peers` can only be added to a cluster";
      throw new ConfigError([{ option: "peers", value: undefined, allowed }]);
    }
    if (first === id) return;
    const allowed = `"${first}", because only the peer whose id sorts first bootstraps the cluster; call found() or \`rxraft init\` there`;
    throw new ConfigError([{ option: "id", value: id, allowed }]);
  }
}
