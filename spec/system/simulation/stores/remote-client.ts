import { BehaviorSubject } from "rxjs";
import { TimeoutError } from "../../../../lib/base/errors.js";
import { isBarred } from "../../../../lib/events/verdict.js";
import { openRemoteStore } from "../../../../lib/remote/client/remote-store.js";
import { newSecret } from "../../../../lib/store/coordination/clock-and-random.js";
import { type Rights, rightsOf } from "../../../../lib/remote/member/rights.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import type { TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import { Dice, FAIR_CLOCK_RATES, type Range } from "../../../../lib/testing/simulation/plan.js";
import { Process } from "../../../../lib/testing/simulation/process.js";
import { Application } from "./application.js";
import { type LinkParts, type ServingMember, SimulatedLink, type NetworkConditions } from "./link.js";
import { type Counted, type Counts, type ListAction, type Lists, type User, USERS, viewOf } from "./lists.js";
import { type QUERIES, SearchPage } from "./search-page.js";
import type { Stores } from "./stores.js";
import { WebServer } from "./web-server.js";

type Access = Pick<LinkParts, "rights" | "guardsReads">;

const CALM: NetworkConditions = {
  lossRate: 0,
  duplicateRate: 0,
  resetRate: 0,
  callDelayMs: [0.5, 2],
  answerDelayMs: [0.5, 2],
  readMs: [0, 1],
};

/** A machine that runs one process with a remote store after another. */
export class RemoteClient {
  /** Null until the current process has connected. */
  application: Application | null = null;
  /** A second store, which some processes have. */
  page: SearchPage | null = null;
  /** A further store, which several users share. */
  server: WebServer | null = null;
  process!: Process;
  /**
   * A machine that sleeps needs its wall clock to notice that. So a machine either sleeps, or has a wall clock that jumps
   * back.
   */
  readonly maySleep: boolean;
  #isShown = new BehaviorSubject(true);
  readonly #dice: Dice;
  #conditions: NetworkConditions;
  #resumedAt = -Infinity;
  #runs = 0;

  constructor(
    readonly name: string,
    private readonly cluster: SimulatedCluster,
    private readonly stores: Stores,
  ) {
    this.#dice = new Dice(cluster.seed, name);
    this.maySleep = this.#dice.chance(0.5);
    this.#conditions = this.#usualConditions;
  }

  get #usualConditions(): NetworkConditions {
    const { lossRate, duplicateRate, delayMs } = this.cluster.plan.link;
    return { ...CALM, lossRate, duplicateRate, callDelayMs: delayMs, answerDelayMs: delayMs };
  }

  /** Starts a new process, in place of the current one. */
  boot(): void {
    const { cluster } = this;
    const name = `${this.name}-${(this.#runs += 1)}`;
    const dice = new Dice(cluster.seed, name);
    this.process = new Process(cluster.clock, dice.between([0, 1e6]), dice.between(FAIR_CLOCK_RATES));
    this.application = null;
    this.#isShown = new BehaviorSubject(true);
    cluster.note(`${name} starts`);
    this.#connect(name, this.process, dice).catch((error: unknown) => cluster.fail(error));
  }

  /** Kills the process, after stopping its store if `isGraceful`. Another one follows. */
  async restart(isGraceful: boolean, downMs: number): Promise<void> {
    const { process, application, cluster } = this;
    if (isGraceful && !process.isPaused) await application?.stop();
    if (!process.isAlive) return;
    process.kill();
    this.application = null;
    cluster.clock.schedule(downMs, () => this.boot());
  }

  pause(how: "pause" | "suspend", ms: number): void {
    if (this.process.isPaused) return;
    this.process[how]();
    this.cluster.faults.later(ms, () => this.#resume());
  }

  hide(ms: number): void {
    if (this.process.isPaused) return;
    this.#isShown.next(false);
    this.cluster.faults.later(ms, () => this.#show());
  }

  /** Changes the network for a time from `durationMs`. */
  suffer(change: Partial<NetworkConditions>, durationMs: Range): void {
    const conditions = { ...this.#usualConditions, ...change };
    this.#conditions = conditions;
    this.cluster.faults.later(this.#dice.between(durationMs), () => {
      if (this.#conditions === conditions) this.#conditions = this.#usualConditions;
    });
  }

  endFaults(): void {
    this.#conditions = CALM;
    this.#resume();
    this.#show();
  }

  #resume(): void {
    this.#resumedAt = this.cluster.clock.now();
    this.process.resume();
  }

  #show(): void {
    const isShown = this.#isShown;
    this.process.run(() => isShown.next(true));
  }

  async #connect(name: string, process: Process, dice: Dice): Promise<void> {
    const { cluster, stores } = this;
    const user = dice.pick(["", "", ...USERS] as const);
    const hasState = dice.chance(0.8);
    const random = (): number => dice.between([0, 1]);
    const settings = {
      onUnhandledError: (error: unknown) => cluster.fail(error),
      clock: process,
      random,
      hasState,
      version: 0,
      requestTimeoutMs: 5000,
      isShown: this.#isShown,
    };
    const host = {
      name,
      clock: process,
      isAlive: () => process.isAlive,
      isPunctual: () => !process.isPaused && cluster.clock.now() > this.#resumedAt,
    };
    const linksOf = (access: Access): SimulatedLink[] =>
      this.#links({ id: newSecret(random), owner: name }, access, process, dice);
    const page = dice.chance(0.3)
      ? new SearchPage(cluster, stores, { ...settings, hasState: true, name: `the page of ${name}` }, dice)
      : null;
    this.page = page;
    page
      ?.run(() => linksOf({ rights: () => page.rights, guardsReads: true }))
      .catch((error: unknown) => cluster.fail(error));
    const ownDice = new Dice(cluster.seed, `server of ${name}`);
    const server =
      stores.visitor !== null && ownDice.chance(0.5)
        ? new WebServer(
            cluster,
            stores,
            stores.visitor,
            { ...settings, hasState: false, name: `the server of ${name}` },
            ownDice,
          )
        : null;
    this.server = server;
    server
      ?.run(linksOf({ rights: (identity) => server.rightsOf(identity), guardsReads: false }))
      .catch((error: unknown) => cluster.fail(error));
    const rights = rightsOfUser(user);
    for (;;) {
      try {
        const links = linksOf({ rights: () => rights, guardsReads: false });
        const store = await openRemoteStore<Counted, TaggedCommand, Counts, typeof QUERIES>(links, settings);
        this.application = new Application(cluster, stores, {
          host,
          store,
          user,
          hasState,
          isRemote: true,
          version: null,
        });
        return;
      } catch (error) {
        if (!(error instanceof TimeoutError)) throw error;
      }
    }
  }

  /** The addresses of three members, or one of a load balancer, which picks a member for each request. */
  #links(caller: { id: string; owner: string }, access: Access, process: Process, dice: Dice): SimulatedLink[] {
    const { cluster, stores } = this;
    const onBatch = (): void => cluster.count("checked", "batch of queries");
    const parts = {
      clock: cluster.clock,
      dice,
      process,
      caller,
      ...access,
      onBatch,
      conditions: () => this.#conditions,
    };
    const isBuffered = dice.chance(0.15);
    const memberAt = (place: number): ServingMember | null => {
      // A wrong sole voter may outvote all learners, and so every member that a client knows.
      const serving = cluster.members.filter(({ run }) => run === null || !isBarred(run.node.metrics.value));
      const members = serving.length > 0 && cluster.members.length - serving.length >= 3 ? serving : cluster.members;
      return stores.servingMemberOf(members[place % members.length]?.run ?? null);
    };
    if (dice.chance(0.3))
      return [new SimulatedLink("balancer", { ...parts, isBuffered, member: () => memberAt(dice.whole(0, 419)) })];
    const first = dice.whole(0, cluster.nodes);
    return [first, first + 1, first + 2].map(
      (place) => new SimulatedLink(`member ${place}`, { ...parts, isBuffered, member: () => memberAt(place) }),
    );
  }
}

function rightsOfUser(user: User | ""): Rights {
  if (user === "") return rightsOf("write");
  return rightsOf({
    user,
    view: (state: Lists) => viewOf(state, user),
    allow: ({ command }: TaggedCommand) => (command as ListAction).user === user,
    locks: true,
    queries: ["view"],
  });
}

type ClientFault = (client: RemoteClient, dice: Dice) => void | Promise<void>;

/** What happens to clients, besides the faults of the servers. */
export const CLIENT_FAULTS: Readonly<Record<string, ClientFault>> = {
  crashes: (client, dice) => client.restart(false, dice.between([0, 500])),
  "is restarted": (client, dice) => client.restart(true, dice.between([0, 500])),
  pauses: (client, dice) =>
    client.pause(client.maySleep && dice.chance(0.5) ? "suspend" : "pause", dice.between([10, dice.pick([700, 3000])])),
  "is hidden": (client, dice) => client.hide(dice.between([10, 2000])),
  "has a drifting clock": (client, dice) => client.process.drift(dice.pick(FAIR_CLOCK_RATES)),
  "has a jumping wall clock": ({ process, maySleep }, dice) =>
    process.jumpWallTime(dice.between([maySleep ? 0 : -1, 1]) * dice.pick([500, 500, 5000, 3_600_000])),
  "is cut off": (client) => client.suffer({ lossRate: 1 }, [100, 3000]),
  "loses messages": (client, dice) => client.suffer({ lossRate: dice.between([0.1, 0.6]) }, [100, 3000]),
  "loses connections": (client, dice) => client.suffer({ resetRate: dice.between([0.1, 0.8]) }, [100, 3000]),
  "has its calls doubled": (client, dice) =>
    client.suffer({ duplicateRate: 0.8, lossRate: 0.2, callDelayMs: [0, dice.pick([20, 300, 2500])] }, [100, 3000]),
  "has slow calls": (client, dice) => client.suffer({ callDelayMs: [0, dice.pick([200, 2500])] }, [100, 3000]),
  "gets late answers": (client, dice) =>
    client.suffer({ answerDelayMs: [50, dice.pick([200, 1000])], lossRate: dice.pick([0, 0.4]) }, [100, 3000]),
  "is refused by a proxy": (client, dice) =>
    client.suffer({ status: dice.pick([401, 403, 429, 502] as const) }, [100, 3000]),
  "has another user in its page": ({ page }) => {
    if (page !== null) page.user = page.user === "ann" ? "bob" : "ann";
  },
  "reads slowly": (client) => client.suffer({ readMs: [100, 3000] }, [100, 3000]),
};
