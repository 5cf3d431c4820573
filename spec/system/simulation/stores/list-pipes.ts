import { FatalError, LockLostError, ProposalIndeterminateError } from "../../../../lib/base/errors.js";
import type { LogIndex } from "../../../../lib/core/entry.js";
import type { StoreEntry } from "../../../../lib/store/reducer/replicated-machine.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { isRefusal } from "../../../../lib/testing/simulation/clients.js";
import type { TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import { Pipes } from "../pipes/pipes.js";
import { hasBug, type ListAction, REFUSAL, type Ring } from "./lists.js";

/** The pipes of the `store` workload. What they must deliver follows from the entries that reach the reducer. */
export class ListPipes extends Pipes {
  /** The ids of the actions whose timer has fired. A will that repeats is a plain timer from then on. */
  readonly #fired = new Set<number>();

  constructor(cluster: SimulatedCluster) {
    super({
      seed: cluster.seed,
      clock: cluster.clock,
      mayRefuse: true,
      count: (situation) => cluster.count("checked", situation),
      note: (text) => cluster.note(text),
      onError: (error) => {
        const isOfFault = [FatalError, LockLostError, ProposalIndeterminateError].some((kind) => error instanceof kind);
        if (!isOfFault && !isRefusal(error)) cluster.fail(error);
      },
    });
  }

  /** Call this whenever a server's `Probe` has applied an entry. */
  reduced(
    { index, command, firing, entryContext, user = entryContext?.user }: StoreEntry<unknown>,
    version: number,
  ): void {
    const now = entryContext?.now;
    const common = { index, ...(user !== "" && { user }), ...(now !== 0 && { now }) };
    if (firing === undefined) {
      const refusal = ((command as TaggedCommand).command as ListAction).type === "refuse" ? REFUSAL : undefined;
      return this.happened({ ...common, id: `${index}:1`, origin: "dispatch", action: command, refusal });
    }
    for (const [at, action] of (command as readonly TaggedCommand[]).entries()) {
      const { name, when, setBy, fails } = action.command as Ring;
      if (hasBug(action.command as Ring, version)) continue;
      const refusal = fails === REFUSAL ? REFUSAL : undefined;
      const origin = when === "gone" && !this.#fired.has(setBy) ? "will" : "timer";
      this.#fired.add(setBy);
      this.happened({ ...common, id: `${index}:${at + 1}`, origin, action, timer: name, refusal });
    }
  }

  migrated(index: LogIndex): void {
    this.happened({ id: `${index}:1`, index, origin: "migration" });
  }
}
