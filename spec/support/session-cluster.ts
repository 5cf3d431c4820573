import { msgpackCodec } from "../../lib/base/codec/index.js";
import type { NodeId } from "../../lib/core/entry.js";
import type { RaftEvent } from "../../lib/core/events.js";
import type { RaftNode } from "../../lib/node/raft-node.js";
import type { RaftNodeOptions } from "../../lib/open/open.js";
import type { MemoryDisk } from "../../lib/node/storage/memory.js";
import { type ClientSession, openSession, type OpenSessionOptions } from "../../lib/store/sessions/client-session.js";
import { type SessionMachineOptions, withSessions } from "../../lib/store/sessions/session-machine.js";
import type { MemoryNetwork } from "../../lib/node/transport/memory.js";
import { defined } from "./defined.js";
import type { ListMachine } from "./list-machine.js";
import type { ManualClock, ProcessClock } from "./manual-clock.js";
import { MemoryCluster, outcomeOf } from "./memory-cluster.js";
import type { WordCommand, WordResult } from "./session-entries.js";

type WordNode = RaftNode<WordCommand, WordResult, string, string[]>;

export interface SessionRun {
  readonly id: NodeId;
  readonly node: WordNode;
  readonly list: ListMachine;
  readonly clock: ProcessClock;
  readonly events: RaftEvent[];
}

export interface SessionClusterOptions {
  readonly ids?: readonly NodeId[];
  readonly limits?: Partial<SessionMachineOptions<number>>;
  readonly settings?: Partial<
    Pick<
      RaftNodeOptions<WordCommand, WordResult>,
      "snapshotPolicy" | "requestTimeoutMs" | "maxCommandBytes" | "maxPendingProposals"
    >
  >;
}

/** A `MemoryCluster` whose list of words has client sessions. The nodes start with empty disks. */
export class SessionCluster {
  readonly clock: ManualClock;
  readonly network: MemoryNetwork;
  readonly disks: Map<NodeId, MemoryDisk>;
  readonly ids: readonly NodeId[];
  /** The nodes that are running. */
  readonly runs = new Map<NodeId, SessionRun>();
  private readonly cluster: MemoryCluster<WordCommand, WordResult>;

  constructor({ limits, ...options }: SessionClusterOptions = {}) {
    this.cluster = new MemoryCluster<WordCommand, WordResult>({
      ...options,
      isFounded: false,
      wrap: (list) => withSessions(list, { resultCodec: msgpackCodec<number>(), ...limits }),
    });
    this.clock = this.cluster.clock;
    this.network = this.cluster.network;
    this.disks = this.cluster.disks;
    this.ids = this.cluster.ids;
  }

  static async started(options: SessionClusterOptions = {}): Promise<SessionCluster> {
    const cluster = new SessionCluster(options);
    for (const id of cluster.ids) await cluster.start(id);
    return cluster;
  }

  async start(id: NodeId): Promise<SessionRun> {
    const { node, machine, clock, events } = this.cluster.create(id);
    const run: SessionRun = { id, node, list: machine, clock, events };
    this.runs.set(id, run);
    await node.start();
    return run;
  }

  /** Crashes the process. Its unsynced writes are lost. */
  crash(id: NodeId): void {
    this.cluster.crash(id);
    this.runs.delete(id);
  }

  run(id: NodeId): SessionRun {
    return defined(this.runs.get(id), `a run of ${id}`);
  }

  until(holds: () => boolean, what: string): Promise<void> {
    return this.cluster.until(holds, what);
  }

  async leader(): Promise<SessionRun> {
    return this.run((await this.cluster.leader([...this.runs.keys()])).id);
  }

  async follower(): Promise<SessionRun> {
    const leader = await this.leader();
    return defined([...this.runs.values()].find((run) => run !== leader));
  }

  /** Lets time pass until the promise is settled, and returns its result. */
  async during<T>(work: Promise<T>, what = "the answer"): Promise<T> {
    const outcome = outcomeOf(work);
    await this.until(() => outcome.state !== "pending", what);
    return work;
  }

  session(run: SessionRun, options: OpenSessionOptions = {}): Promise<ClientSession<string, number>> {
    return this.during(openSession<string, number>(run.node, { clock: run.clock, ...options }), "a session");
  }

  /** Lets every running node apply all committed entries. Expects equal words on all nodes, and returns them. */
  async words(): Promise<string[]> {
    await this.clock.advance(1_000);
    const lists = [...this.runs.values()].map(({ list }) => list.words);
    for (const each of lists) expect(each).toEqual(lists[0]);
    return [...defined(lists[0])];
  }

  stop(): Promise<void> {
    this.network.intercept(null);
    return this.cluster.stop();
  }
}
