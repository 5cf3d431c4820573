import { CHECKPOINT_HEADER } from "../../../lib/base/checkpoint.js";
import type { Clock, StateMachine } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import { decodeMark, encodeMark } from "../../../lib/node/engine/databases/mark.js";
import { onDisk } from "../../../lib/node/engine/databases/on-disk.js";
import { must } from "../../../lib/testing/invariants.js";
import type { WorkloadDatabase } from "../../../lib/testing/simulation/workload.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import type { SimulatedServer } from "../../../lib/testing/simulation/server.js";
import { DatabaseMachine, SimulatedDatabase } from "./database.js";

type AnyStateMachine<C> = StateMachine<C, unknown, unknown, unknown>;

/** The share of starts at which the operator has put the wrong database in place, while there are faults. */
const MISTAKE_SHARE = 0.15;

/** The database of a simulated server whose state is on disk, and the mistakes that an operator makes with it. */
export class ServerDatabase implements WorkloadDatabase {
  files = new SimulatedDatabase();
  /** Wrong files that the current run must refuse. The operator then puts the right ones back. */
  #wrong: SimulatedDatabase | null = null;
  readonly #dice: Dice;

  constructor(private readonly server: SimulatedServer) {
    this.#dice = new Dice(server.cluster.seed, `database of ${server.id}`);
  }

  prepare(): boolean {
    this.#makeMistake();
    return this.#wrong !== null;
  }

  #makeMistake(): void {
    const { cluster, id, isDamaged } = this.server;
    this.#wrong = null;
    const hasFaults = cluster.plan.faults.length > 0 && !cluster.faults.isOver;
    if (!hasFaults || isDamaged || this.files.mark === null || !this.#dice.chance(MISTAKE_SHARE)) return;
    const mistake = this.#dice.pick(["older", "empty", "foreign", "ahead"] as const);
    const files = this.#filesFor(mistake);
    cluster.note(`the database of ${id} is ${mistake}`);
    const isBehind = (mistake === "older" || mistake === "empty") && files.reached >= this.#checkpointIndex;
    if (!isBehind) return void (this.#wrong = files);
    // The log or a copy brings it up to date. No crash undoes what the operator has put in place.
    if (files.mark !== null) files.transactions.push({ type: "sync", mark: files.mark, keepResultsAfter: 0 });
    this.files = files;
  }

  /** The state machine of a run. */
  wrap<C>(machine: AnyStateMachine<C>, clock: Clock): AnyStateMachine<C> {
    const { cluster } = this.server;
    // The database of a store syncs without a pause, as SQLite does. So no batch waits after the sessions have judged it.
    const delay = (call?: string): Promise<void> | undefined =>
      call === "sync" && cluster.stores !== null
        ? undefined
        : pause(this.#dice.between(cluster.plan.syncLatencyMs), clock);
    const onMark = (mark: string): void => cluster.guard(() => this.#markIsDurable(mark));
    return onDisk(new DatabaseMachine((this.#wrong ?? this.files) as SimulatedDatabase<C>, machine, { delay, onMark }));
  }

  crash(): void {
    const { files } = this;
    const surviving = this.#dice.whole(0, files.unsynced);
    this.server.cluster.note(`of ${files.unsynced} unsynced transactions of ${this.server.id} ${surviving} survive`);
    files.crash(surviving);
  }

  wipe(): void {
    this.files.transactions.splice(0);
  }

  #filesFor(mistake: "older" | "empty" | "foreign" | "ahead"): SimulatedDatabase {
    const { files, server } = this;
    const mark = decodeMark(files.mark);
    if (mistake === "empty" || mark === null) return new SimulatedDatabase();
    if (mistake === "older") return files.copy(this.#dice.whole(1, files.transactions.length));
    const change =
      mistake === "foreign" ? { incarnation: mark.incarnation + 1 } : { index: server.disk.image.lastLog.index + 1 };
    const wrong = files.copy();
    wrong.transactions.push({ type: "sync", mark: encodeMark({ ...mark, ...change }), keepResultsAfter: 0 });
    return wrong;
  }

  /** 0 unless the stored snapshot is a checkpoint, and the log no longer begins with entry 1. */
  get #checkpointIndex(): number {
    const { snapshot, compacted } = this.server.disk.image;
    const isCheckpoint = CHECKPOINT_HEADER.every((byte, i) => snapshot?.chunks[0]?.[i] === byte);
    return isCheckpoint && compacted.index > 0 ? (snapshot?.meta.last.index ?? 0) : 0;
  }

  #markIsDurable(text: string): void {
    const { id, disk } = this.server;
    const { index = 0, term = 0 } = decodeMark(text) ?? {};
    must(
      index <= disk.image.compacted.index || disk.image.entries.at(index)?.term === term,
      "the mark of a database never passes the durable log",
      () => `${id} stores the mark ${index} of term ${term}; its log on disk ends at ${disk.image.lastLog.index}`,
    );
  }
}
