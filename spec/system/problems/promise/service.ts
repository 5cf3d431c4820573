import {
  type Committed,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  openReplicated,
  type PeerMessage,
  type RaftNode,
} from "../../../../lib/index.js";
import { createNode } from "../../../../lib/node/node.js";
import type { TransactionContext } from "../../../../lib/open/sqlite/index.js";
import { openDatabaseIn } from "../../../../lib/open/sqlite/open.js";
import { settled, VirtualClock } from "../../../../lib/testing/index.js";
import { defined } from "../../../support/defined.js";
import { nodeInThreads, VirtualThread } from "../../../support/threaded-cluster.js";

export const KINDS = ["a plain node", "a plain node with its thread", "a reducer", "SQLite"] as const;
export type Kind = (typeof KINDS)[number];

export const IDS = ["a", "b", "c"];
/** With the default heartbeats, a quarter of an hour would take too long. */
const TIMEOUTS = { heartbeatIntervalMs: 500, electionTimeoutMinMs: 2_000, electionTimeoutMaxMs: 3_000 };

/** What is wrong with a member now. Faults set these fields. */
export class Condition {
  isDown = false;
  isPaused = false;
  isApplicationFrozen = false;
  /** The peers to which it has no connection. */
  cutTo: readonly string[] = [];
  /** The delay of a message to or from it; Infinity loses the message. */
  delayMs: (message: PeerMessage, isInbound: boolean) => number = () => 0;
  syncMs = 1;
  isDiskStuck = false;
  isDiskFull = false;
  isSyncFailing = false;
  /** How long an asynchronous `apply` or `query` takes. With Infinity, it ends with the fault. */
  applyMs = 0;
  queryMs = 0;
  /** How long a write blocks the application. */
  blockMs = 0;
  isSnapshotFailing = false;
  isReporterThrowing = false;
  wallOffsetMs = 0;
}

/** One start of a member. */
export interface Run {
  readonly node: Pick<RaftNode<never, unknown>, "metrics" | "stepDown" | "takeSnapshot" | "stop">;
  readonly application: VirtualThread;
  readonly write: () => Promise<unknown>;
  readonly read: () => Promise<unknown>;
  readonly stop: () => Promise<void>;
}

/** A machine, and the supervisor that restarts the member on it. */
export class Host {
  condition = new Condition();
  /** Null while the member is down, or opens. */
  run: Run | null = null;
  readonly supervising: Promise<void>;
  private readonly disk: MemoryDisk;
  private threads: readonly [application: VirtualThread, worker: VirtualThread] | null = null;
  private starts = 0;

  constructor(
    readonly id: string,
    private readonly service: Service,
    private readonly directory: string,
  ) {
    const incarnation = 1 + IDS.indexOf(id);
    this.disk = new MemoryDisk({ clock: service.clock, incarnation, syncLatencyMs: () => this.condition.syncMs });
    this.supervising = this.supervise();
  }

  enforce(condition: Condition): void {
    this.condition = condition;
    const { isPaused, isApplicationFrozen, isDiskStuck, isDiskFull, isSyncFailing } = condition;
    const [application, worker] = this.threads ?? [];
    worker?.[isPaused ? "freeze" : "thaw"]();
    application?.[isPaused || isApplicationFrozen ? "freeze" : "thaw"]();
    this.disk[isDiskStuck || isPaused ? "holdSync" : "releaseSync"]();
    this.disk.limitBytes(isDiskFull ? 0 : null);
    if (isSyncFailing) this.disk.failNextSync();
  }

  /** False if the member would not answer a request over HTTP. */
  get isAnswering(): boolean {
    return this.run !== null && !this.condition.isPaused && !this.condition.isApplicationFrozen;
  }

  private async supervise(): Promise<void> {
    const { service } = this;
    await service.sleep(0);
    while (!service.isClosing) {
      if (!this.condition.isDown) await this.live();
      await service.sleep(2_000);
    }
  }

  private async live(): Promise<void> {
    const { service } = this;
    const isBroken = (): boolean => this.condition.isDiskFull || this.condition.isSyncFailing;
    const run = await this.open().catch((error: unknown) => {
      const { code = "", state } = error as { code?: string; state?: string };
      if (!isBroken() && !/^RAFT_(FATAL|STORAGE)/.test(code) && state !== "failed") throw error;
      return null;
    });
    this.run = run;
    while (run?.node.metrics.value.runningState === "running" && !this.condition.isDown && !service.isClosing)
      await service.sleep(500);
    this.run = null;
    service.network.detach(this.id);
    await run?.stop();
    this.disk.crash();
  }

  private async open(): Promise<Run> {
    const { clock, network, kind } = this.service;
    const application = new VirtualThread(clock);
    const worker = kind === "a plain node with its thread" ? new VirtualThread(clock) : application;
    this.threads = [application, worker];
    for (const thread of this.threads)
      thread.wallTime = () => Math.floor(clock.wallTime() - clock.now() + thread.now() + this.condition.wallOffsetMs);
    const node = {
      ...TIMEOUTS,
      id: this.id,
      peers: Object.fromEntries(IDS.map((id) => [id, id])),
      seed: this.service.seed + this.id.charCodeAt(0),
      runId: `${this.id}-${(this.starts += 1)}`,
      storage: new MemoryStorage(this.disk),
      transport: network.transport(),
      clock: worker,
      reporter: () => {
        if (this.condition.isReporterThrowing) throw new Error("the reporter has failed");
      },
      onUnhandledError: () => undefined, // the failures of reporter and disk are faults of the test
    };
    const work = () => application.block(this.condition.blockMs);
    if (kind === "a reducer") {
      const store = await openReplicated({ node, initial: 0, reducer: (count: number) => (work(), count + 1) });
      const [write, read] = [() => store.dispatch(null), () => store.read()];
      return { node: store.node, application, write, read, stop: () => store.stop() };
    }
    if (kind === "SQLite") {
      const transactions = { add: ({ sql }: TransactionContext) => void (work(), sql`INSERT INTO sales VALUES (1)`) };
      const program = { node: node as never, migrations: ["CREATE TABLE sales (amount)"], transactions };
      const store = await openDatabaseIn(this.directory, program);
      const [write, read] = [() => store.dispatch(["add"]), () => store.read(() => null)];
      return { node: store.node, application, write, read, stop: () => store.stop() };
    }
    const options = { ...node, commandCodec: msgpackCodec<string>(), stateMachine: this.machine(work) };
    const plain = worker === application ? createNode(options) : nodeInThreads(options, { application, worker });
    await plain.start();
    const [write, read] = [() => plain.propose("x".repeat(100)), () => plain.read(null)];
    return { node: plain, application, write, read, stop: () => plain.stop() };
  }

  private machine(work: () => void) {
    const take = async (field: "applyMs" | "queryMs"): Promise<void> => {
      for (let ms = 0; ms < this.condition[field]; ms += 500) await this.service.sleep(500);
    };
    return {
      apply: (batch: readonly Committed<string>[]) => (work(), take("applyMs").then(() => batch.map(() => null))),
      query: (_: null) => take("queryMs"),
      snapshot: () => {
        if (this.condition.isSnapshotFailing) throw new Error("the snapshot has failed");
        return new Blob([]).stream();
      },
      restore: () => Promise.resolve(),
      reset: () => undefined,
    };
  }
}

/** Three supervised members in virtual time. */
export class Service {
  readonly clock = new VirtualClock();
  readonly network: MemoryNetwork;
  readonly hosts: readonly Host[];
  isClosing = false;

  constructor(
    readonly kind: Kind,
    readonly seed: number,
    emptyDirectory: () => string,
  ) {
    this.network = new MemoryNetwork({ clock: this.clock, seed });
    this.hosts = IDS.map((id) => new Host(id, this, kind === "SQLite" ? emptyDirectory() : ""));
    this.network.intercept((from, to, message) => {
      const delayMs =
        this.host(from).condition.delayMs(message, false) + this.host(to).condition.delayMs(message, true);
      return delayMs === Infinity ? "drop" : { delayMs: 1 + delayMs };
    });
  }

  enforce(conditions: ReadonlyMap<string, Condition>): void {
    for (const host of this.hosts) host.enforce(defined(conditions.get(host.id)));
    for (const { id, condition } of this.hosts)
      for (const peer of IDS) this.network[condition.cutTo.includes(peer) ? "block" : "unblock"](id, peer);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.clock.schedule(ms, resolve));
  }

  /** Runs the clock until `work` has ended, and then stops the members. The time stands still during a file call. */
  async drive<T>(work: Promise<T>): Promise<T> {
    const progress = { hasEnded: false };
    const close = async (): Promise<void> => {
      this.isClosing = true;
      this.enforce(new Map(IDS.map((id) => [id, new Condition()])));
      await Promise.all(this.hosts.map(({ supervising }) => supervising));
    };
    const whole = work.finally(close).finally(() => (progress.hasEnded = true));
    for (whole.catch(() => undefined); !progress.hasEnded; this.clock.runNext()) {
      do await settled();
      while (this.kind === "SQLite" && process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
    }
    return whole;
  }

  private host(id: string): Host {
    return defined(this.hosts[IDS.indexOf(id)]);
  }
}
