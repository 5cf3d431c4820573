import { setMaxListeners } from "node:events";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isJoint, isVoter } from "../../../../lib/core/configuration.js";
import type { Random } from "../../../../lib/core/random.js";
import {
  type Clock,
  MemoryDisk,
  type MemoryNetwork,
  MemoryStorage,
  type RaftEvent,
  StoppedError,
} from "../../../../lib/index.js";
import type { DatabaseStore } from "../../../../lib/open/sqlite/index.js";
import { SqliteMachine } from "../../../../lib/store/sqlite/machine.js";
import { openDatabaseIn } from "../../../../lib/open/sqlite/open.js";
import { defined } from "../../../support/defined.js";
import type { BankPipes } from "./bank-pipes.js";
import type { Release } from "./releases.js";

export type Bank = DatabaseStore<Release["transactions"]>;

export interface World {
  readonly clock: Clock;
  readonly network: MemoryNetwork;
  readonly random: Random;
  readonly directory: string;
  readonly peers: Readonly<Record<string, string>>;
  /** Null in a run without pipes. */
  readonly pipes: BankPipes | null;
  readonly onEvent: (event: RaftEvent) => void;
  readonly onError: (error: unknown) => void;
}

type Files = readonly (readonly [name: string, bytes: Buffer])[];

interface Process {
  readonly bank: Bank;
  readonly machine: SqliteMachine;
  readonly killed: AbortController;
}

/** A member with its log in memory, and its database in real files. */
export class Server {
  private process: Process | null = null;
  private disk: MemoryDisk;
  private isFounder = true;
  /** The database as of its last sync. */
  private durable: Files = [];
  private readonly directory: string;

  constructor(
    readonly id: string,
    private readonly world: World,
  ) {
    this.directory = join(world.directory, id);
    this.disk = this.newDisk();
  }

  get isRunning(): boolean {
    return this.process !== null;
  }

  /** True if this member knows that all of these vote with the disks that they have now. */
  knowsAsVoters(servers: readonly Server[]): boolean {
    const committed = this.process?.bank.metrics.value.membership.committed;
    if (committed === undefined || isJoint(committed)) return false;
    return servers.every(({ id, disk }) => isVoter(committed, id, disk.image.incarnation));
  }

  /** Rejects if the process dies first, as a request would. */
  call<T>(work: (bank: Bank) => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const fail = (): void => reject(new StoppedError("stopped"));
      if (this.process === null) return fail();
      const { bank, killed } = this.process;
      killed.signal.addEventListener("abort", fail);
      void work(bank)
        .then(resolve, reject)
        .finally(() => killed.signal.removeEventListener("abort", fail));
    });
  }

  /** Start one server at a time. */
  async start(release: Release): Promise<void> {
    const { clock, network, random, peers, pipes, onEvent, onError } = this.world;
    const killed = new AbortController();
    setMaxListeners(Infinity, killed.signal); // one for each call
    const node = {
      id: this.id,
      ...(this.isFounder && { peers }),
      storage: new MemoryStorage(this.disk),
      transport: network.transport(),
      clock: clockUntil(killed.signal, clock),
      seed: random.below(2 ** 31),
      snapshotPolicy: { entries: 50 + random.below(300), keepEntries: random.below(100) },
    };
    const { open } = SqliteMachine.prototype;
    const opens = jest.spyOn(SqliteMachine.prototype, "open").mockImplementation(function (this: SqliteMachine) {
      // The replay comes before the store, and may be the first to apply an entry.
      if (pipes !== null) this.transitions.values.subscribe((transition) => pipes.observe(transition));
      return open.call(this);
    });
    try {
      const bank = await openDatabaseIn<Release["transactions"], object, undefined>(
        this.directory,
        { ...release, node: node as never },
        ({ events }) => events.subscribe({ next: onEvent, error: onError }),
      );
      this.process = { bank, machine: opens.mock.contexts[0] as SqliteMachine, killed };
      this.watchSyncs(this.process.machine);
      pipes?.runOn({ name: this.id, store: bank, clock: node.clock });
    } finally {
      opens.mockRestore();
    }
  }

  /** Ends the process between two callbacks. @param loss what goes with it. */
  async crash(loss: "memory" | "power" | "disk"): Promise<void> {
    const { machine, killed } = defined(this.process);
    const files = { memory: this.readFiles(), power: this.durable, disk: [] }[loss];
    this.process = null;
    killed.abort();
    this.world.network.detach(this.id);
    this.disk.crash({ survivingWrites: this.world.random.below(3) });
    if (machine.isOpen) await machine.close();
    rmSync(this.directory, { recursive: true });
    mkdirSync(this.directory);
    for (const [name, bytes] of files) writeFileSync(join(this.directory, name), bytes);
    if (loss !== "disk") return;
    this.disk = this.newDisk();
    this.isFounder = false;
  }

  private watchSyncs(machine: SqliteMachine): void {
    const { disk } = machine;
    const [sync, receive, adopt] = [machine.sync.bind(machine), disk.receive.bind(disk), disk.adopt.bind(disk)];
    const note = (): void => void (this.durable = this.readFiles());
    disk.receive = async function* (...args) {
      yield* receive(...args);
      note();
    };
    disk.adopt = (last) => {
      adopt(last);
      note();
    };
    machine.sync = (...args) => {
      sync(...args);
      note();
    };
    note();
  }

  private readFiles(): Files {
    return readdirSync(this.directory).map((name) => [name, readFileSync(join(this.directory, name))]);
  }

  private newDisk(): MemoryDisk {
    const { clock, random } = this.world;
    return new MemoryDisk({ clock, syncLatencyMs: () => random.below(5), incarnation: 1 + random.below(2 ** 31) });
  }
}

function clockUntil(killed: AbortSignal, clock: Clock): Clock {
  const ifAlive = (callback: () => void) => () => (killed.aborted ? undefined : callback());
  return {
    now: () => clock.now(),
    wallTime: () => clock.wallTime(),
    schedule: (delayMs, callback) => clock.schedule(delayMs, ifAlive(callback)),
    yield: (callback) => clock.yield(ifAlive(callback)),
  };
}
