import { distinctUntilChanged, endWith, filter, map, startWith, type Subscription, takeWhile } from "rxjs";
import { warn } from "../../base/warning.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import { isRestoredAlone, isRestoredIndex } from "../../core/restored.js";
import type { NodeInternals } from "../../events/internals.js";
import type { MemberParts } from "../member.js";
import { obstacleInData } from "./changeover.js";

/** Knows and reports where one member of `openDatabase` stands in the changeover from `openSqlite`. */
export class ChangeoverWatch {
  /** The members that did not run `openDatabase` when this member last checked them as the leader. */
  awaited: readonly NodeId[] = [];
  /** True between the events `ChangeoverDelayed` and `ChangedOver`. */
  private isDelayReported = false;

  constructor(
    private readonly parts: Pick<MemberParts, "host" | "machine">,
    private readonly internals: NodeInternals,
    private readonly lifetime: Subscription,
  ) {
    lifetime.add(parts.machine.changedOver.subscribe((index) => this.noteChangeover(index)));
  }

  /** True if this member logs the changeover before it takes a call. A new cluster has nothing to keep. */
  get isImmediate(): boolean {
    const { machine } = this.parts;
    return !machine.logsEffects && (machine.version === 0 || this.followsRestore);
  }

  /**
   * True if the changeover is immediate because of a restore. The backup may be far older than the program, whose
   * transactions need no longer give the same rows on every member. And no other member has data to go back to.
   */
  get followsRestore(): boolean {
    return this.isRestoredAlone && this.ownObstacle === null;
  }

  /** True if the leader logs the changeover, once all members run `openDatabase`. */
  get needsAllMembers(): boolean {
    return !this.parts.machine.logsEffects && !this.isImmediate;
  }

  /** Why the changeover waits. A leader that runs `openSqlite` doesn't say. */
  get delay(): string | null {
    if (this.isRestoredAlone) return this.ownObstacle;
    const { comparer, id } = this.parts.host.node;
    const { leaderId } = this.internals.stream.fold.current;
    if (!this.needsAllMembers || leaderId === null || !comparer.wasChecked) return null;
    return (
      comparer.delay?.reason ??
      (leaderId === id ? null : `it waits for the leader ${leaderId}; start it with openDatabase`)
    );
  }

  /** @param onChange is called when `followsRestore` may have changed, although the database has not. */
  start(onChange: () => void): void {
    const { machine } = this.parts;
    const updates = this.internals.stream.published.pipe(
      startWith(null),
      takeWhile(() => !machine.logsEffects),
    );
    const reasons = updates.pipe(
      map(() => this.delay),
      distinctUntilChanged(),
      filter((reason) => reason !== null),
    );
    const changes = updates.pipe(
      map(() => this.followsRestore),
      distinctUntilChanged(),
    );
    const conditions = updates.pipe(
      map(() => this.condition),
      endWith(null),
      distinctUntilChanged(),
    );
    this.lifetime.add(conditions.subscribe((condition) => this.reportProblem(condition)));
    this.lifetime.add(changes.subscribe(onChange));
    this.lifetime.add(
      reasons.subscribe({
        next: (reason) => this.reportDelay(reason),
        // A member that gets the leader's database never applies the entry of the changeover.
        complete: () => this.isDelayReported && machine.logsEffects && this.reportEnd(machine.current.value.index),
      }),
    );
  }

  /** What the changeover waits for. A follower leaves that to a leader that runs `openDatabase`, which knows more. */
  private get condition(): string | null {
    const { comparer, id } = this.parts.host.node;
    const { leaderId } = this.internals.stream.fold.current;
    if (this.delay === null || leaderId === null || (leaderId !== id && comparer.delay !== null)) return null;
    const awaited = leaderId === id ? this.awaited : [leaderId];
    return awaited.length > 0 ? `${awaited.join(", ")} to run openDatabase` : "the step that `rxraft status` names";
  }

  private reportProblem(condition: string | null): void {
    if (condition === null) this.internals.problems.clear("migrationWaits", "changeover");
    else this.internals.problems.raise("migrationWaits", { change: "changeover", condition });
  }

  private get isRestoredAlone(): boolean {
    const { host, machine } = this.parts;
    if (machine.logsEffects || machine.version === 0 || !machine.isOpen) return false;
    const { membership, lastLog } = this.internals.stream.fold.current;
    return isRestoredAlone(host.node.id, membership.effective, lastLog.index);
  }

  private get ownObstacle(): string | null {
    const { comparison, isStorageFull } = this.internals.stream.fold.current;
    return isStorageFull ? "the disk is full; free some space" : obstacleInData(comparison, this.parts.machine);
  }

  /** Only after a restore is a delay a surprise, and so a process warning. */
  private reportDelay(reason: string): void {
    const message = `the cluster has not switched to openDatabase, because ${reason}`;
    this.parts.host.node.comparer.report({ type: "ChangeoverDelayed", message });
    if (!this.isDelayReported && isRestoredIndex(this.internals.stream.fold.current.lastLog.index)) {
      const hazard =
        "Until then every member runs each transaction, so one that is not deterministic makes them differ";
      warn("RXRAFT_CHANGEOVER_DELAYED", `${message}. ${hazard}`);
    }
    this.isDelayReported = true;
  }

  /** After the checkpoint, no start replays a call of `openSqlite`, whose code may now be deleted. */
  private noteChangeover(index: LogIndex): void {
    const { host, machine } = this.parts;
    if (machine.version === 0 || !host.node.comparer.isRunning) return;
    this.reportEnd(index);
    this.internals.clock.yield(() => void host.node.takeSnapshot().catch(() => undefined)); // `SnapshotFailed` reports it
  }

  private reportEnd(index: LogIndex): void {
    this.isDelayReported = false;
    this.parts.host.node.comparer.report({ type: "ChangedOver", index });
  }
}
