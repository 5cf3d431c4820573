import type { Observable } from "rxjs";
import { OWN_MACHINE } from "../../base/node-hook.js";
import { comparableOf, passComparable } from "../../base/comparable.js";
import { passDatabase } from "../../base/database.js";
import {
  type Clock,
  type Codec,
  type Committed,
  isPromise,
  type MachineNotice,
  type StateMachine,
  type Versioning,
} from "../../base/ports.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { pause } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import type { NodeOptions } from "../../node/engine/options.js";
import { sessionCodec } from "../../store/sessions/session-codec.js";
import type { SessionCommand } from "../../store/sessions/session-command.js";
import { withSessions } from "../../store/sessions/session-machine.js";
import type { Model } from "../linearizability.js";
import { CheckedApply } from "../purity/checked-apply.js";
import type { Dice } from "./plan.js";
import type { Process } from "./process.js";
import { type SimulatedServer, SnapshotFault } from "./server.js";

/**
 * A state machine for `simulate` to run on every node, and the calls that its clients make. The clients propose
 * commands (with and without sessions), retry them, and send queries. The simulation checks every answer against the
 * log. If you give a `model`, the simulation also checks that the clients' calls are linearizable.
 *
 * @example
 * const bank: SimulatedMachine<Transfer, Balance, Account, Balance> = {
 *   create: () => new Bank(),
 *   nextCommand: (dice) => ({ from: dice.pick(ACCOUNTS), to: dice.pick(ACCOUNTS), amount: dice.whole(1, 10) }),
 *   nextQuery: (dice) => dice.pick(ACCOUNTS),
 * };
 */
export interface SimulatedMachine<C, R, Q = never, A = never> {
  /** Creates an empty machine. Called whenever a node starts, and once more at the end to replay the log. */
  create(): StateMachine<C, R, Q, A>;
  /** Generates a client's next command. Take all randomness from `dice`, so that the same seed gives the same run. */
  nextCommand(dice: Dice): C;
  /** Generates a client's next query. Default: clients don't read. */
  nextQuery?(dice: Dice): Q;
  /** Turns commands into bytes. Default: MessagePack, for any plain data. */
  readonly commandCodec?: Codec<C>;
  /**
   * Turns the results of commands and the answers to queries into bytes. Equal values must give equal bytes, since the
   * simulation compares the bytes. Default: MessagePack.
   */
  readonly valueCodec?: Codec<unknown>;
  /**
   * A specification of the machine for the linearizability check. Without it, answers are checked only against the log.
   */
  readonly model?: Model<unknown, C | Q, R | A>;
  /** Names the kind of a command or query, such as "put", for the table `SimulationCounts.checked`. Default: "call". */
  kindOf?(operation: C | Q): string;
}

/** A simulated machine of any type. */
export type AnyMachine = SimulatedMachine<unknown, unknown, unknown, unknown>;

/**
 * A command, tagged with an id that lets the checks recognize it in the log. A retry has the same id as the first
 * attempt.
 */
export interface TaggedCommand {
  readonly id: number;
  readonly command: unknown;
}

/** True for a command that needs the version of the server that proposes it. During a rollout, it may wait for ever. */
export function needsOwnVersion(id: number): boolean {
  return id % 4 === 0;
}

/** The machine under test, as the sessions see it. */
export type TaggedMachine = StateMachine<TaggedCommand, unknown, unknown, unknown>;

type SessionEntry = Committed<SessionCommand<TaggedCommand>>;

/** Builds a node's `stateMachine` and `commandCodec` options. Called each time a server starts. */
export function machineOptions(
  machine: AnyMachine,
  server: SimulatedServer,
  process: Process,
  application: Clock,
): Required<Pick<NodeOptions<unknown, unknown, unknown, unknown>, "stateMachine" | "commandCodec">> {
  return {
    stateMachine: new ObservedMachine(machine, server, process, application),
    commandCodec: sessionCodec(taggedCodecOf(machine)),
  };
}

/**
 * The state machine that a simulated node runs. It wraps the machine under test, and:
 * - adds client sessions,
 * - delays each batch by `plan.applyLatencyMs`,
 * - splits snapshots into small chunks, and
 * - reports every batch, result and restore to the invariant checks.
 */
export class ObservedMachine implements StateMachine<SessionCommand<TaggedCommand>, unknown, unknown, unknown> {
  readonly [OWN_MACHINE] = true;
  readonly copiesState: boolean | undefined;
  readonly notices: Observable<MachineNotice>;
  readonly versioning: Versioning<SessionCommand<TaggedCommand>>;
  /** The machine under test, and the same with sessions. */
  readonly layers: Readonly<Record<"inner" | "sessions", Pick<StateMachine<never, never>, "snapshot">>>;
  /** Resolves once the invariants have heard of the latest batch. A database may answer it later than it shows its state. */
  latestBatch: Promise<unknown> = Promise.resolve();
  /** The commands that reached the machine under test during the last batch, by index. Retries never get there. */
  readonly #applied = new Map<LogIndex, TaggedCommand>();
  readonly #sessions: StateMachine<SessionCommand<TaggedCommand>, unknown, unknown, unknown>;

  constructor(
    machine: AnyMachine,
    private readonly server: SimulatedServer,
    private readonly process: Process,
    private readonly clock: Clock,
  ) {
    // Vary the session limits at every start, to test that differently configured servers still agree.
    const { sessionTimeoutMs, maxSessions, maxResultsPerSession } = server.cluster.plan.sessions;
    const factor = server.dice.whole(1, 2);
    const version = server.cluster.rollouts.versionAtStart(server);
    const onCommand = ({ index, command }: Committed<unknown>): void =>
      void this.#applied.set(index, command as TaggedCommand);
    const { stores } = server.cluster;
    const inner =
      stores?.machineOf(server, clock, version, onCommand) ??
      new UntaggingMachine(machine.create(), server, clock, version, onCommand);
    const sessions = withSessions(inner, {
      resultCodec: machine.valueCodec ?? msgpackCodec(),
      version,
      versionOf: ({ id }) => (needsOwnVersion(id) ? version : 0),
      sessionTimeoutMs: sessionTimeoutMs * factor,
      maxSessions: maxSessions * factor,
      maxResultsPerSession: maxResultsPerSession * factor,
    });
    this.#sessions = sessions;
    this.copiesState = sessions.copiesState;
    passDatabase(sessions, this);
    passComparable(sessions, this);
    this.notices = sessions.notices;
    sessions.notices.subscribe((notice) => stores?.observeNotice(notice));
    this.layers = { inner, sessions };
    this.versioning = { version, neededFor: (command) => sessions.versioning?.neededFor(command) ?? 0 };
  }

  prepare(command: SessionCommand<TaggedCommand>): SessionCommand<TaggedCommand> {
    return this.#sessions.prepare?.(command) ?? command;
  }

  apply(batch: readonly SessionEntry[]): readonly unknown[] | Promise<readonly unknown[]> {
    const { cluster, id, dice } = this.server;
    const { applyLatencyMs } = cluster.plan;
    cluster.guard(() => cluster.invariants.stateMachineSafety(id, batch));
    const slowMs = cluster.stores?.slowMsOf(id, batch.length) ?? 0;
    if (applyLatencyMs === null && slowMs === 0) return this.#apply(batch);
    const latencyMs = applyLatencyMs === null ? 0 : dice.between(applyLatencyMs);
    return pause(slowMs + latencyMs, this.clock).then(() => this.#apply(batch));
  }

  query(query: unknown): unknown {
    return this.#sessions.query?.(query);
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.#untilFault(this.server.slowChunks(this.#sessions.snapshot(), this.clock));
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#sessions.restore(chunks);
    if (!this.process.isAlive) return;
    const { cluster, disk } = this.server;
    this.server.observeRestore();
    cluster.guard(() => this.#observeTables(disk.image.snapshot?.meta.last.index ?? 0));
  }

  reset(): void | Promise<void> {
    return this.#sessions.reset();
  }

  async *#untilFault(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    yield* chunks;
    if (this.server.isSnapshotFailing) throw new SnapshotFault("on purpose, at the end of a snapshot");
  }

  #apply(batch: readonly SessionEntry[]): readonly unknown[] | Promise<readonly unknown[]> {
    this.#applied.clear();
    const results = this.#sessions.apply(batch);
    if (!isPromise(results)) return this.#observed(batch, results);
    const observed = results.then((late: readonly unknown[]) => this.#observed(batch, late));
    this.latestBatch = observed.catch(() => undefined); // the node gets the error
    return observed;
  }

  #observed(batch: readonly SessionEntry[], results: readonly unknown[]): readonly unknown[] {
    const { cluster, id } = this.server;
    const { applied } = cluster.history;
    cluster.guard(() => {
      batch.forEach((entry, i) => {
        const command = this.#applied.get(entry.index) ?? null;
        applied.observe(id, entry, results[i], command);
        cluster.stores?.observeEntry(entry, results[i], command);
      });
      this.#observeTables(batch.at(-1)?.index ?? 0);
    });
    return results;
  }

  #observeTables(index: number): void {
    const { cluster, id } = this.server;
    if (this.process.isAlive) cluster.facts.observeTables(id, index);
    cluster.stores?.observeTables(this.server, index, this);
  }
}

/**
 * Sits between the session layer (`withSessions`) and the machine under test. Reports each `TaggedCommand`, strips its
 * id, and passes the bare command to the machine, or to the server's database.
 */
class UntaggingMachine implements TaggedMachine {
  readonly query?: (query: unknown) => unknown;
  readonly copiesState: boolean | undefined;
  private readonly machine: ReturnType<AnyMachine["create"]>;
  private readonly applier: Pick<UntaggingMachine["machine"], "apply">;

  constructor(
    created: ReturnType<AnyMachine["create"]>,
    { id, database, cluster: { purity } }: SimulatedServer,
    clock: Clock,
    version: number,
    private readonly onCommand: (entry: Committed<unknown>) => void,
  ) {
    const machine = (this.machine = database?.wrap(created, clock) ?? created);
    this.copiesState = machine.copiesState;
    const comparable = comparableOf(machine);
    this.applier =
      (purity && comparable && new CheckedApply(machine, comparable, purity, purity.begin(id, version))) ?? machine;
    if (machine.query !== undefined) this.query = (query) => machine.query?.(query);
    passDatabase(machine, this);
    passComparable(machine, this);
  }

  apply(batch: readonly Committed<TaggedCommand>[]): readonly unknown[] | Promise<readonly unknown[]> {
    for (const entry of batch) this.onCommand(entry);
    return this.applier.apply(batch.map(({ index, term, command }) => ({ index, term, command: command.command })));
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.machine.snapshot();
  }

  restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.machine.restore(chunks);
  }

  reset(): void | Promise<void> {
    return this.machine.reset();
  }
}

const ID_BYTES = 8;

/** Writes the id into the first eight bytes and the command after it. */
export function taggedCodecOf(machine: AnyMachine): Codec<TaggedCommand> {
  const inner = machine.commandCodec ?? msgpackCodec();
  return {
    encode({ id, command }) {
      const payload = inner.encode(command);
      const bytes = new Uint8Array(ID_BYTES + payload.length);
      new DataView(bytes.buffer).setFloat64(0, id);
      bytes.set(payload, ID_BYTES);
      return bytes;
    },
    decode: (bytes) => ({
      id: new DataView(bytes.buffer, bytes.byteOffset).getFloat64(0),
      command: inner.decode(bytes.subarray(ID_BYTES)),
    }),
  };
}
