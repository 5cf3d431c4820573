import { isKind } from "../../../lib/sqlite/entries/effects.js";
import { DatabaseMember } from "../../../lib/sqlite/database-member.js";
import { TableTracker } from "../../../lib/sqlite/queries/table-tracker.js";
import { Trial } from "../../../lib/sqlite/writing/trial/trial.js";
import { patch } from "../../system/simulate/patches.js";
import type { SituationCounts } from "./situations.js";

/**
 * Counts speculation, which no event shows. A forecast is an unapplied entry on whose rows a trial has built. It is wrong
 * if that entry never takes effect. Each entry counts once, however many members and trials have met it.
 */
export class Forecasts {
  private readonly staleHeads = new Set<string>();
  private readonly assumedSeeds = new Set<string>();
  private readonly appliedSeeds = new Set<string>();

  watch(): Disposable[] {
    return [
      onCall(DatabaseMember.prototype, "noteBasis", ({ head }, isStale) => {
        if (isStale && head !== undefined) this.staleHeads.add(head); // only an entry with writes names a head
      }),
      onCall(Trial.prototype, "assume", ({ seed }) => this.assumedSeeds.add(seed)),
      onCall(TableTracker.prototype, "noteApplied", (batch) => {
        for (const { command } of batch) if (isKind("effect", command)) this.appliedSeeds.add(command.seed);
      }),
    ];
  }

  get counts(): Pick<SituationCounts, "stale entry" | "right forecast" | "wrong forecast"> {
    const right = [...this.assumedSeeds].filter((seed) => this.appliedSeeds.has(seed)).length;
    return {
      "stale entry": this.staleHeads.size,
      "right forecast": right,
      "wrong forecast": this.assumedSeeds.size - right,
    };
  }
}

function onCall<Name extends string, T extends Record<Name, (...args: never[]) => unknown>>(
  prototype: T,
  name: Name,
  listener: (...args: Parameters<T[Name]>) => unknown,
): Disposable {
  return patch(
    prototype,
    name,
    (original) =>
      function (this: T, ...args: Parameters<T[Name]>): unknown {
        listener(...args);
        return original.apply(this, args);
      } as T[Name],
  );
}
