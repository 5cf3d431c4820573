import { once, setMaxListeners } from "node:events";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Clock, MemoryDisk, MemoryStorage, type RaftMetrics, StoppedError } from "../../../lib/index.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { openDatabaseIn } from "../../../lib/open/sqlite/open.js";
import { defined } from "../../support/defined.js";
import { patch, withPatches } from "../../system/simulate/patches.js";
import type { BankPipes } from "./bank-pipes.js";
import { type Bank, type Release, tablesOf } from "./releases.js";
import type { Views } from "./views.js";
import type { World } from "./world.js";

export interface ServerParts {
  readonly world: World;
  /** Has a folder for each server. */
  readonly directory: string;
  /** Null in a run without pipes. */
  readonly pipes: BankPipes | null;
  readonly views: Views;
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
  /** The database as of its last sync. */
  private durable: Files = [];
  private readonly directory: string;

  constructor(
    readonly id: string,
    /** Null unless it founds the cluster. */
    private peers: Readonly<Record<string, string>> | null,
    private readonly parts: ServerParts,
  ) {
    this.directory = join(parts.directory, id);
    this.disk = this.newDisk();
  }

  get isRunning(): boolean {
    return this.process !== null;
  }

  get metrics(): RaftMetrics | undefined {
    return this.process?.bank.metrics.value;
  }

  get incarnation(): number {
    return this.disk.image.incarnation;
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
    const { world, pipes, views } = this.parts;
    const { clock, network, dice } = world;
    const killed = new AbortController();
    setMaxListeners(Infinity, killed.signal); // one for each call
    const node = {
      id: this.id,
      ...(this.peers !== null && { peers: this.peers }),
      storage: new MemoryStorage(this.disk),
      transport: network.transport(),
      clock: clockUntil(killed.signal, clock),
      seed: dice.whole(0, 2 ** 31),
      snapshotPolicy: { entries: dice.whole(50, 350), keepEntries: dice.whole(0, 100) },
    };
    const opened: SqliteMachine[] = [];
    const watch = patch(
      SqliteMachine.prototype,
      "open",
      (open) =>
        function (this: SqliteMachine) {
          opened.push(this);
          // The replay comes before the store, and may be the first to apply an entry.
          if (pipes !== null) this.transitions.values.subscribe((transition) => pipes.observe(transition));
          return open.call(this);
        },
    );
    const bank = await withPatches([watch], () =>
      openDatabaseIn<Release["transactions"], Release["queries"], undefined>(this.directory, {
        ...release,
        pureQueries: this.id !== "a",
        node: node as never,
        onCreated: ({ events }) => events.subscribe({ next: (event) => world.events.next(event), error: world.fail }),
      }),
    );
    this.process = { bank, machine: defined(opened[0]), killed };
    this.watchSyncs(this.process.machine, killed.signal);
    pipes?.runOn({ name: this.id, store: bank, clock: node.clock });
    views.followOn(bank, tablesOf(release), node.clock);
  }

  /** Ends the process between two callbacks. @param loss what goes with it. */
  async crash(loss: "memory" | "power" | "disk"): Promise<void> {
    const { machine, killed } = defined(this.process);
    const files = { memory: this.readFiles(), power: this.durable, disk: [] }[loss];
    this.process = null;
    killed.abort();
    this.parts.world.network.detach(this.id);
    this.disk.crash({ survivingWrites: this.parts.world.dice.whole(0, 2) });
    if (machine.isOpen) await machine.close();
    rmSync(this.directory, { recursive: true });
    mkdirSync(this.directory);
    for (const [name, bytes] of files) writeFileSync(join(this.directory, name), bytes);
    if (loss !== "disk") return;
    this.disk = this.newDisk();
    this.peers = null;
  }

  private watchSyncs(machine: SqliteMachine, killed: AbortSignal): void {
    const { disk } = machine;
    const [sync, receive, adopt] = [machine.sync.bind(machine), disk.receive.bind(disk), disk.adopt.bind(disk)];
    const note = (): void => void (this.durable = this.readFiles());
    disk.receive = async function* (chunks, ...args) {
      try {
        yield* receive(untilKilled(chunks, killed), ...args);
      } catch (error) {
        if (killed.aborted) await new Promise(() => undefined); // a killed process learns of nothing
        throw error;
      }
      note();
    };
    disk.adopt = async (last) => {
      await adopt(last);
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
    const { clock, dice, maxSyncMs } = this.parts.world;
    return new MemoryDisk({
      clock,
      syncLatencyMs: () => dice.whole(0, maxSyncMs),
      incarnation: dice.whole(1, 2 ** 31),
    });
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

/** The system closes the files of a killed process. Here, a transfer must fail for that, or it waits for ever. */
async function* untilKilled(chunks: AsyncIterable<Uint8Array>, killed: AbortSignal): AsyncGenerator<Uint8Array> {
  const iterator = chunks[Symbol.asyncIterator]();
  const kill = once(killed, "abort").then(() => ({ done: true }) as const);
  try {
    while (!killed.aborted) {
      const next = await Promise.race([iterator.next(), kill]);
      if (next.done === true) break;
      yield next.value;
    }
    killed.throwIfAborted();
  } finally {
    if (!killed.aborted) await iterator.return?.();
  }
}
