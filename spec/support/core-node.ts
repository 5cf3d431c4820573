import type { Entry, NodeId } from "../../lib/core/entry.js";
import type { EventType, RaftEventBody } from "../../lib/core/events.js";
import type { InstallSnapshot } from "../../lib/core/messages.js";
import type { CoreOptions } from "../../lib/core/options.js";
import { RaftCore } from "../../lib/core/raft.js";
import type { CoreStatus } from "../../lib/core/state.js";
import type {
  ApplyEffect,
  DurableWrite,
  Input,
  LogRead,
  MembershipOutcome,
  ProposalOutcome,
  ReadOutcome,
  SnapshotChunk,
  TransferOutcome,
  TurnOutput,
} from "../../lib/core/turn.js";
import { MetricsFold } from "../../lib/events/metrics-fold.js";
import type { BodyOf } from "../../lib/events/metrics-rules.js";
import { initialMetrics } from "../../lib/events/metrics.js";
import type { CoreDisk } from "./core-disk.js";
import { expectFoldEqualsStatus } from "./core-fold.js";
import { EventPairs } from "./event-pairs.js";

/**
 * One core with a disk and a state machine under the control of a test. After every turn, this class checks that the
 * fold of the events equals the core's state, and that the events pass the checks of `EventPairs`.
 */
export class CoreNode {
  core: RaftCore;
  /** Writes in flight, oldest first. */
  writes: DurableWrite[] = [];
  /** The batch that the state machine applies at the moment. */
  applying: ApplyEffect | null = null;
  /** The entries that the state machine has received since the last start. */
  applied: Entry[] = [];
  events: RaftEventBody[] = [];
  proposals: ProposalOutcome[] = [];
  reads: ReadOutcome[] = [];
  membershipOutcomes: MembershipOutcome[] = [];
  transferOutcomes: TransferOutcome[] = [];
  logReads: LogRead[] = [];
  snapshotSends: NodeId[] = [];
  snapshotChunks: SnapshotChunk[] = [];
  /** Checks the events since the last start. */
  pairs = new EventPairs();
  #fold: MetricsFold;
  #run = 0;
  #seq = 0;

  constructor(
    readonly options: CoreOptions,
    readonly disk: CoreDisk,
    now: number,
  ) {
    this.core = new RaftCore(options, disk.restored(), now);
    this.#fold = this.#newFold();
  }

  get status(): CoreStatus {
    return this.core.status();
  }

  turn(now: number, inputs: readonly Input[]): TurnOutput {
    const output = this.core.turn(now, inputs);
    if (this.core.wakeAt <= now)
      throw new Error(
        `after a turn at ${now}, the core asks for the next turn at ${this.core.wakeAt}, which is not later`,
      ); // the loop of turns would never end
    if (output.write !== null) this.writes.push(output.write);
    if (output.apply !== null) {
      if (this.applying !== null)
        throw new Error("the core returned a batch while the state machine still applies the previous one");
      this.applying = output.apply;
    }
    this.proposals.push(...output.proposals);
    this.reads.push(...output.reads);
    this.membershipOutcomes.push(...output.membershipOutcomes);
    this.transferOutcomes.push(...output.transferOutcomes);
    this.logReads.push(...output.logReads);
    this.snapshotSends.push(...output.snapshotSends.map(({ peer }) => peer));
    this.snapshotChunks.push(...output.snapshotChunks);
    this.events.push(...output.events);
    for (const event of output.events) {
      this.#fold.apply(event, now, (this.#seq += 1), now);
      this.pairs.follow(event);
    }
    expectFoldEqualsStatus(this.#fold.snapshot(), this.status);
    return output;
  }

  /** Makes the oldest `count` writes durable. Returns the input that reports this to the core. */
  persist(count = this.writes.length): Input[] {
    const durable = this.writes.splice(0, count);
    for (const write of durable) this.disk.write(write);
    const newest = durable[durable.length - 1];
    return newest === undefined ? [] : [{ type: "persisted", writeId: newest.id, ioMs: 1 }];
  }

  /** Lets the state machine finish its batch. Returns the input that reports this. */
  apply(): Input[] {
    if (this.applying === null) return [];
    const { from, to, entries } = this.applying;
    this.applying = null;
    this.applied.push(...(entries ?? this.disk.after(this.writes).read(from, to)));
    return [{ type: "applied", through: to, applyMs: 1 }];
  }

  /** Answers the core's requests for entries from the disk. */
  answerLogReads(): Input[] {
    const asked = this.logReads.splice(0);
    const log = this.disk.after(this.writes);
    return asked.map(({ peer, from, to, maxBytes }) => ({
      type: "entriesRead",
      peer,
      entries: log.read(from, to, maxBytes),
    }));
  }

  /** Takes a snapshot of all applied entries, and compacts the log through `through`. */
  compact(through: number, keep: Partial<{ snapshotOnly: boolean }> = {}): Input[] {
    const { applied, committedConfiguration } = this.status;
    const { index: configurationIndex, configuration } = committedConfiguration;
    const snapshot = { last: applied, configuration, configurationIndex, bytes: 100 };
    this.disk.snapshot = snapshot;
    const saved: Input = { type: "snapshotSaved", snapshot, ms: 1 };
    if (keep.snapshotOnly === true) return [saved];
    this.disk.compact(through);
    return [saved, { type: "compact", through }];
  }

  /**
   * Reports that the last chunk has arrived. From the next turn on, only the snapshot may change the log and the state
   * machine.
   */
  stage({ snapshot }: InstallSnapshot): Input[] {
    return [{ type: "snapshotStaged", last: snapshot.last }];
  }

  /** Restores the state machine from the snapshot that has arrived. */
  install(chunk: InstallSnapshot): Input[] {
    this.disk.install(chunk.snapshot);
    this.applying = null;
    return [{ type: "snapshotInstalled", snapshot: chunk.snapshot }];
  }

  /** Restarts from the disk. Everything that is not durable is lost. */
  restart(now: number): void {
    this.writes = [];
    this.applying = null;
    this.applied = [];
    this.logReads = [];
    this.snapshotSends = [];
    this.snapshotChunks = [];
    this.core = new RaftCore(this.options, this.disk.restored(), now);
    this.#fold = this.#newFold();
    this.pairs = new EventPairs();
  }

  /** The events of one kind, oldest first. */
  eventsOf<K extends EventType>(type: K): BodyOf<K>[] {
    return this.events.filter((event) => event.type === type) as unknown as BodyOf<K>[];
  }

  #newFold(): MetricsFold {
    this.#run += 1;
    return new MetricsFold(initialMetrics(this.options.id, `${this.options.id}-${this.#run}`));
  }
}
