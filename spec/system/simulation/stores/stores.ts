import { AsyncLocalStorage } from "node:async_hooks";
import { map } from "rxjs";
import type { Clock, Committed, MachineNotice } from "../../../../lib/base/ports.js";
import { requireCoordinationService } from "../../../../lib/store/coordination/coordination-service.js";
import type { LogIndex, NodeId } from "../../../../lib/core/entry.js";
import { isBarred } from "../../../../lib/events/verdict.js";
import { DEFAULT_LIMITS } from "../../../../lib/node/engine/options.js";
import { DEFAULT_SERVICE_LIMITS, type ServedStore, StoreService } from "../../../../lib/remote/member/service.js";
import type { LoggedCommand, LoggedResult } from "../../../../lib/store/sessions/session-command.js";
import { type Connected, connectStore, type StoreMachine, type StoreNode } from "../../../../lib/store/connect.js";
import { reducerKind } from "../../../../lib/store/reducer/kind.js";
import type { ReducerMachine } from "../../../../lib/store/reducer/replicated-machine.js";
import { ReplicatedStore } from "../../../../lib/store/store.js";
import { waitingRead } from "../../../../lib/store/waiting-read.js";
import type { Transition } from "../../../../lib/store/transitions.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import {
  type ObservedMachine,
  type TaggedCommand,
  taggedCodecOf,
} from "../../../../lib/testing/simulation/machines.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import type { ServerRun } from "../../../../lib/testing/simulation/run.js";
import type { SimulatedServer } from "../../../../lib/testing/simulation/server.js";
import type { WorkloadStores } from "../../../../lib/testing/simulation/workload.js";
import { LockInvariants } from "../invariants/locks.js";
import { type DispatchedAction, StoreInvariants } from "../invariants/stores.js";
import { TransitionInvariants } from "../invariants/transitions.js";
import { WrongReducer } from "../invariants/wrong-reducer.js";
import type { StoresPlan } from "../plan.js";
import { ServerDatabase } from "../server-database.js";
import { Application } from "./application.js";
import type { ServingMember } from "./link.js";
import { ListPipes } from "./list-pipes.js";
import type { Counted, Counts, Lists, User } from "./lists.js";
import { type ListsMachine, Programs } from "./programs.js";
import { CLIENT_FAULTS, RemoteClient } from "./remote-client.js";
import { QUERIES } from "./search-page.js";
import { StoreOnDisk } from "./store-on-disk.js";
import { Time } from "./time.js";

type MemberStore = ReplicatedStore<Counted, TaggedCommand, Counts, typeof QUERIES>;

interface Member extends ServingMember {
  readonly store: MemberStore;
  readonly application: Application;
}

/** The time for each step of `settle`. A client may need 5 s to notice a silent member, and may then pause for 5 s. */
const SETTLE_MS = 60_000;
/** The time for a refused start, the operator, and the start with the old code. */
const EDIT_MS = 5_000;

/**
 * The `store` workload. Every server has a real store and a real `StoreService`. Clients in processes of their own use
 * real remote stores, over simulated links. All of them dispatch, read, take locks and run jobs.
 */
export class Stores implements WorkloadStores {
  readonly locks: LockInvariants;
  readonly states: StoreInvariants;
  readonly programs: Programs;
  /** Null in a run without timers. */
  readonly time: Time | null;
  /** Null in a run without pipes. */
  readonly pipes: ListPipes | null;
  readonly wrongReducer: WrongReducer | null;
  /** The actions that have a key, for others to repeat. */
  readonly keyed: DispatchedAction[] = [];
  /** The longest pause between two tasks of a client. */
  readonly gapMs: number;
  /** Only half of the runs have long queues, because these leave less time for rollouts. */
  readonly hasQueues: boolean;
  /** The async context of a `WebServer`. Only some runs have one, because it slows down every promise until `close`. */
  readonly visitor: AsyncLocalStorage<User> | null;
  readonly #members = new WeakMap<ServerRun, Member>();
  readonly #onDisk = new WeakMap<object, StoreOnDisk>();
  readonly #clients: readonly RemoteClient[];
  readonly #dice: Dice;
  readonly #transitions: TransitionInvariants;
  /** The indexes of all commands that a server has applied, in ascending order. */
  readonly #applied: LogIndex[] = [];

  constructor(
    private readonly cluster: SimulatedCluster,
    readonly plan: StoresPlan,
  ) {
    this.#dice = new Dice(cluster.seed, "stores");
    this.locks = new LockInvariants(cluster);
    this.time = plan.hasTimers ? new Time(cluster, this.locks, (problem) => this.#await(problem)) : null;
    this.pipes = plan.hasPipes ? new ListPipes(cluster) : null;
    this.programs = new Programs(cluster, this);
    const { initial, wrongId } = this.programs;
    this.states = new StoreInvariants(cluster, this.locks, initial, plan.hasWrongReducer);
    this.#transitions = new TransitionInvariants(cluster, plan.hasWrongReducer);
    this.wrongReducer = wrongId === null ? null : new WrongReducer(cluster, wrongId);
    this.hasQueues = cluster.plan.faults.length > 0 && new Dice(cluster.seed, "queues").chance(0.5);
    this.gapMs = this.#dice.pick([200, 500, 1500]);
    const hasVisitors = plan.hasQueries && new Dice(cluster.seed, "visitors").chance(0.5);
    this.visitor = hasVisitors ? new AsyncLocalStorage() : null;
    const length = this.#dice.whole(2, 5);
    this.#clients = Array.from({ length }, (_, i) => new RemoteClient(`c${i + 1}`, cluster, this));
  }

  /** How long a leader may hold back commands for a trial whose message a fault has lost. */
  get holdMs(): number {
    return this.cluster.plan.node.requestTimeoutMs ?? DEFAULT_LIMITS.requestTimeoutMs;
  }

  /** The longest hold, and the leader's rest after it. */
  get retrialMs(): number {
    return 11 * this.holdMs;
  }

  /** The extra time for a batch. Some periods of 3 s have long queues, in which each server applies at its own pace. */
  slowMsOf(id: NodeId, entries: number): number {
    const { seed, clock, faults } = this.cluster;
    const period = `period ${Math.floor(clock.now() / 3000)}`;
    if (!this.hasQueues || faults.isOver || period === "period 0") return 0;
    const paces = new Dice(seed, period).pick([[0], [0], [0, 0, 500], [400, 800], [1000, 2000]]);
    return Math.min(4000, entries * new Dice(seed, `${id} in ${period}`).pick(paces));
  }

  begin(): void {
    for (const client of this.#clients) client.boot();
    if (this.cluster.plan.faults.length > 0) this.#injectLater(this.#dice.pick([200, 600, 2000]));
    if (this.cluster.plan.faults.length > 0) this.time?.begin();
    this.programs.begin();
  }

  /** Call this when the faults end. */
  end(): void {
    this.pipes?.heal();
    for (const client of this.#clients) {
      client.endFaults();
      client.process.run(() => client.application?.end());
    }
    for (const { run, application } of this.#running(this.cluster.servers)) run.inApplication(() => application.end());
  }

  /** Checks that all waiters get their turn, that all stores work again, and that no claim or timer is left once they stop. */
  async settle(): Promise<void> {
    const members = (): Member[] => this.#running(this.cluster.members);
    const backlog = (): string | null =>
      [
        ...this.#clients.map(({ name, application }) => (application ? application.backlog : `${name} can't connect`)),
        ...this.#clients.map(({ page }) => page?.backlog ?? null),
        ...this.#clients.map(({ name, server }) => (server?.isRunning ? `the server of ${name} has a visitor` : null)),
        ...members().map(({ application }) => application.backlog),
        ...members().map(
          ({ store }) => store.metrics.value.problems.find(({ code }) => code === "pipeFull")?.message ?? null,
        ),
      ].find((text) => text !== null) ?? null;
    await this.#await(backlog);
    for (const { application } of this.#clients) application?.prove();
    for (const { run, application } of members()) run.inApplication(() => application.prove());
    await this.#await(backlog);
    await this.#await(() => this.programs.missingEntry, SETTLE_MS + this.retrialMs);
    if (this.wrongReducer !== null) await this.#settleVerdict(this.wrongReducer);
    const barred = members().filter(({ store }) => isBarred(store.metrics.value));
    for (const { run, application } of barred) run.inApplication(() => application.tryEachCall());
    const serving = members().filter((member) => !barred.includes(member));
    await this.time?.prove(serving, this.#clients[0]?.application);
    await this.#await(backlog);
    for (const { page } of this.#clients) void page?.stop();
    let running = this.#clients.length;
    for (const { application } of this.#clients) void application?.stop().then(() => (running -= 1));
    await this.#await(() => (running > 0 ? "a client does not stop" : this.pipes === null ? this.#leftClaim : null));
    if (this.time !== null) await this.#fireAll(this.time, serving);
    if (this.pipes !== null) await this.#drain(this.pipes);
  }

  /** The members have met the rare case by now. So a start with the other reducer is refused, or is a repair. */
  async #settleVerdict(wrongReducer: WrongReducer): Promise<void> {
    const { cluster } = this;
    await cluster.comparisons.settle();
    for (let edits = 0; edits < 2 && wrongReducer.deployEdit(); edits += 1) {
      const deadline = cluster.clock.now() + EDIT_MS;
      await cluster.runUntil(() => cluster.clock.now() > deadline);
      await cluster.comparisons.settle();
    }
  }

  get #leftClaim(): string | null {
    return this.locks.hasClaims ? "a claim is left" : null;
  }

  /** An operator cancels the timers whose bug no release has mended. */
  async #fireAll({ timers }: Time, [member]: readonly Member[]): Promise<void> {
    this.closeSessions();
    await this.#await(() => timers.someName && `${timers.someName} has not fired`, 3 * SETTLE_MS);
    if (member === undefined) return;
    const { run, application } = member;
    for (const name of timers.parkedNames)
      run.inApplication(() => application.setTimer({ name, when: "never", repeats: 0 }));
    await this.#await(() => timers.parkedNames[0] ?? application.backlog);
    this.closeSessions();
  }

  /** The pipes keep their claims until they have delivered the last will. */
  async #drain(pipes: ListPipes): Promise<void> {
    await this.#await(() => pipes.backlog);
    pipes.stop();
    await this.#await(() => this.#leftClaim);
  }

  /** Call this when the run is over, also if it has failed. */
  close(): void {
    this.visitor?.disable();
  }

  /** Closes the sessions of the members' stores, because an open session keeps sending keep-alive commands. */
  closeSessions(): void {
    for (const { run, store } of this.#running(this.cluster.servers))
      run.inApplication(() => void store.closeSession());
  }

  machineOf(
    server: SimulatedServer,
    clock: Clock,
    version: number,
    onAction: (action: Committed<unknown>) => void,
  ): ListsMachine {
    const { database } = server;
    if (database === null) return this.programs.machineOf(server, version, onAction);
    const inMemory = this.programs.machineOf(server, version, null);
    const onDisk = new StoreOnDisk(inMemory, database.wrap(inMemory, clock), onAction);
    this.#onDisk.set(onDisk.machine, onDisk);
    return onDisk.machine;
  }

  /** Connects a node with its reducer, as `openReplicated` does. */
  connect(run: ServerRun, machine: ObservedMachine): () => void {
    const { inner, sessions } = machine.layers;
    const kind = reducerKind(inner as ReducerMachine<Counted, TaggedCommand>, taggedCodecOf(this.cluster.machine));
    const node = run.node as StoreNode<Counted, TaggedCommand>;
    const connected = connectStore(node, sessions as StoreMachine<Counted, TaggedCommand>, kind);
    return () => this.#open(run, machine, connected);
  }

  #open(run: ServerRun, machine: ObservedMachine, connected: Connected<Counted, TaggedCommand>): void {
    const { versioning } = machine;
    const { node } = connected;
    const { cluster } = this;
    if (run.server.database !== null) cluster.count("checked", "store on disk");
    const dice = new Dice(cluster.seed, `store of ${run.id}`);
    const store: MemberStore = new ReplicatedStore(connected, {
      ...DEFAULT_LIMITS,
      read: waitingRead(node, node.reader, { ...DEFAULT_LIMITS, clock: run.clock }),
      random: () => dice.between([0, 1]),
      maxPendingBytes: 16 << 10,
      queries: QUERIES,
    });
    const check = this.#transitions.checkerOf(run.id);
    store.served.transitions.lazy.subscribe({
      next: (transition) => cluster.guard(() => check(transition as Transition<Lists>)),
      error: () => undefined, // `SimulatedServer` handles the error of a failed node
    });
    const service = new StoreService({
      coordinationService: requireCoordinationService(store.node),
      store: store as ServedStore,
      limits: { ...DEFAULT_SERVICE_LIMITS, ...(dice.chance(0.2) && { maxUnreadBytes: 300 }) },
      onError: (error) => cluster.fail(error),
    });
    const host = {
      name: run.id,
      clock: run.clock,
      isAlive: () => run.process.isAlive,
      isPunctual: () => !run.wasJustPaused && run.thread?.isFree !== false,
    };
    const { version } = versioning;
    const isLazy = new Dice(cluster.seed, `delivery to ${run.id}`).chance(0.75);
    const application = new Application(cluster, this, {
      host,
      store,
      user: "",
      hasState: true,
      ...(isLazy && { lazyStates: store.served.shown.pipe(map(({ state }) => state)) }),
      isRemote: false,
      latestBatch: () => machine.latestBatch,
      version,
      node: {
        id: run.server.id,
        isBarred: () => node.internals.refusal() !== null || isBarred(node.metrics.value),
      },
    });
    this.#members.set(run, { run, store, service, application });
    this.pipes?.runOn({ name: run.id, store, clock: run.clock });
  }

  /** Stops a node through its store. Returns undefined if it has none yet. */
  stop(run: ServerRun): Promise<void> | undefined {
    return this.#members.get(run)?.application.stop();
  }

  servingMemberOf(run: ServerRun | null): ServingMember | null {
    return (run && this.#members.get(run)) ?? null;
  }

  observeNotice(notice: MachineNotice): void {
    if (notice.type === "SessionExpired" || notice.type === "SessionClosed")
      this.time?.timers.sessionEnded(notice.session, notice.index);
  }

  /** @param action what the entry has passed to the reducer. */
  observeEntry({ index, command }: Committed<unknown>, result: unknown, action: TaggedCommand | null): void {
    if (index <= (this.#applied.at(-1) ?? 0)) return;
    this.#applied.push(index);
    const [logged, answer] = [command as LoggedCommand<unknown>, result as LoggedResult<unknown>];
    if (logged.type === "locks" && answer.type === "locks") this.locks.applied(index, logged, answer.states);
    this.time?.timers.applied(index, logged, answer, action);
    if (logged.type === "fire") this.states.fired(index);
    if (logged.type === "initial") this.states.began(index, logged);
    if (logged.type === "migrate") {
      this.states.migrated(index, logged);
      this.time?.timers.migrated();
      this.pipes?.migrated(index);
    }
    if (action !== null) this.states.applied(index, action, ("version" in logged ? logged.version : 0) ?? 0);
  }

  /** Call this when a server has applied or restored everything through `index`. */
  observeTables({ id, database }: SimulatedServer, index: LogIndex, { layers }: ObservedMachine): void {
    const { states, wrongReducer } = this;
    const last = this.#applied.findLast((each) => each <= index) ?? 0;
    const stored = (layers.inner as ListsMachine).held.stored();
    const right = states.stateAt(stored.index);
    wrongReducer?.observeState(id, stored.state, right);
    if (wrongReducer !== null && stored.state.removals.bob !== right.removals.bob) return;
    // Until the first action or `initial`, each version has its own option.
    if (stored.index === 0 && this.cluster.plan.hasRollouts === true) return;
    states.isRight(id, stored);
    if (database instanceof ServerDatabase && database.files.reached > index) return;
    // What a member in memory would save after this entry.
    const snapshot = this.#onDisk.get(layers.inner)?.peek(layers.sessions) ?? layers.sessions.snapshot();
    states.replicasAreEqual(id, last, snapshot).catch((error: unknown) => this.cluster.fail(error));
  }

  #injectLater(gapMs: number): void {
    const { cluster } = this;
    cluster.faults.later(this.#dice.between([0, gapMs]), () => {
      const dice = cluster.decisions.next("fault", "client fault");
      if (dice !== null) cluster.betweenTurns(() => this.#inject(dice));
      this.#injectLater(gapMs);
    });
  }

  #inject(dice: Dice): void {
    const { cluster } = this;
    const client = dice.pick(this.#clients);
    const [name, fault] = dice.pick(Object.entries(CLIENT_FAULTS));
    if (!client.process.isAlive) return;
    cluster.note(`${client.name} ${name}`);
    cluster.count("calls", `a client ${name}`);
    fault(client, dice)?.catch((error: unknown) => cluster.fail(error));
  }

  #running(servers: SimulatedCluster["servers"]): Member[] {
    return servers.flatMap(({ run }) => (run && this.#members.get(run)) ?? []);
  }

  /** Runs until `problem` returns null. */
  async #await(problem: () => string | null, limitMs = SETTLE_MS): Promise<void> {
    const { cluster } = this;
    const deadline = cluster.clock.now() + limitMs;
    await cluster.runUntil(() => problem() === null || cluster.clock.now() > deadline);
    const text = problem();
    if (text !== null) throw new Error(`liveness: after ${limitMs} ms without faults, ${text}`);
  }
}
