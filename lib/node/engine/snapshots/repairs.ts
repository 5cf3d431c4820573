import { paced } from "../../../base/chunks.js";
import { CorruptLogError } from "../../../base/errors.js";
import { findSnapshotDamage } from "../../../base/snapshot-damage.js";
import type { LogIndex } from "../../../core/entry.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import type { SnapshotKeeper } from "./keeper.js";

/** The pause after a repair that could not save its snapshot. */
const RETRY_MS = 5_000;

/**
 * Repairs damage on the disk of a running node. The state machine holds all that the snapshot and the applied entries
 * hold, so a new snapshot replaces both. An entry that is not applied yet has no other copy here, and is never skipped.
 *
 * A repair that can't save its snapshot is repeated, because the node's memory may be the last good copy. A repair
 * rejects only if the new snapshot is damaged too, if the state machine is outdated, or if the node ends.
 */
export class Repairs {
  /**
   * Changes before and after a snapshot is written again. The new one may have the same last entry and the same length,
   * but other bytes.
   */
  generation = 0;
  private repairing: Promise<SnapshotMeta> | null = null;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "loop" | "storage">,
    private readonly keeper: SnapshotKeeper,
  ) {}

  /** Like `SnapshotKeeper.take`. If the stored snapshot is up to date, verifies it, and replaces it if it is damaged. */
  async takeIntact(): Promise<SnapshotMeta> {
    const { stored } = this.keeper;
    const taken = await this.keeper.take("manual");
    const damage = taken === stored ? await this.findDamage() : null;
    if (damage === null) return taken;
    this.keeper.isSnapshotDamaged = true;
    const saved = await this.rewrite(); // only once: the caller gets the error
    this.report("snapshot", damage.index, "memory");
    return saved;
  }

  /** @param from where the state in memory has come from. */
  async repairSnapshot(damage: CorruptLogError, from: "memory" | "log" = "memory"): Promise<void> {
    const isFirst = this.repairing === null;
    this.keeper.isSnapshotDamaged = true;
    await this.rewriteUntilSaved();
    if (isFirst) this.report("snapshot", damage.index, from);
  }

  /**
   * Drops the entry `first`, which could not be read, and all other applied entries.
   * @throws `damage` if the state machine doesn't cover it.
   */
  async repairLog(damage: CorruptLogError, first: LogIndex): Promise<void> {
    const { keeper } = this;
    const { core } = this.node;
    const index = Math.max(first, damage.index ?? 0);
    // A program that never takes a snapshot may need its whole log, and may lack a real `snapshot()`.
    if (index > keeper.applied.index || (keeper.policy === null && core.snapshot === null)) throw damage;
    while (core.compactedIndex < index) {
      const isFirst = this.repairing === null;
      await keeper.compact((await this.rewriteUntilSaved()).last.index);
      if (isFirst) this.report("log", index, "memory");
    }
  }

  private rewriteUntilSaved(): Promise<SnapshotMeta> {
    const repeat = async (): Promise<SnapshotMeta> => {
      for (;;) {
        try {
          return await this.rewrite();
        } catch (error) {
          if (error instanceof CorruptLogError || error === this.keeper.outdated) throw error;
          await this.keeper.waits.pause(RETRY_MS); // `SnapshotFailed` has reported the error
        }
      }
    };
    this.repairing ??= repeat().finally(() => (this.repairing = null));
    return this.repairing;
  }

  private async rewrite(): Promise<SnapshotMeta> {
    this.generation += 1;
    const saved = await this.keeper.rewrite().finally(() => (this.generation += 1));
    const damage = await this.findDamage();
    if (damage !== null) throw damage;
    return saved;
  }

  private findDamage(): Promise<CorruptLogError | null> {
    const { storage, clock } = this.node;
    return this.keeper.waits.unlessEnded(findSnapshotDamage(storage, (chunks) => paced(chunks, clock)));
  }

  private report(damaged: "log" | "snapshot", index: LogIndex | null, from: "memory" | "log"): void {
    this.node.loop.report({ type: "DataRepaired", term: this.node.core.term, damaged, index, from });
  }
}
