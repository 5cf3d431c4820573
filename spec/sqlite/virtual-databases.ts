import { pause } from "../../lib/base/waits.js";
import { MemoryDisk, MemoryNetwork, MemoryStorage } from "../../lib/index.js";
import type { DatabaseOptions, DatabaseStore } from "../../lib/open/sqlite/index.js";
import { openDatabaseIn } from "../../lib/open/sqlite/open.js";
import { settled, VirtualClock } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";

const PEERS = { a: "a", b: "b", c: "c" };

/** Three members of `openDatabase`. Each message takes 1 ms, each sync takes `syncMs`, and nothing else takes any time. */
export class VirtualDatabases<T extends NonNullable<DatabaseOptions["transactions"]>> {
  readonly clock = new VirtualClock();
  readonly network = new MemoryNetwork({ seed: 1, clock: this.clock });
  members: DatabaseStore<T>[] = [];
  syncMs = 0;
  /** Only the members' `now()` shows it. It stands for the time in which they compute. */
  computedMs = 0;
  /** Set it before `open`. See `untimed-queries.ts`. */
  timesStatements = false;

  async open(
    emptyDirectory: () => string,
    program: { migrations: string[]; transactions: T },
    options = {},
  ): Promise<this> {
    const { clock, network } = this;
    const ownClock = {
      timesStatements: this.timesStatements,
      now: () => clock.now() + this.computedMs,
      wallTime: () => clock.wallTime() + this.computedMs,
      schedule: clock.schedule.bind(clock),
      yield: clock.yield.bind(clock),
    };
    const open = (id: string, seed: number) => {
      const storage = new MemoryStorage(new MemoryDisk({ clock, syncLatencyMs: () => this.syncMs }));
      const node = { id, peers: PEERS, storage, transport: network.transport(), clock: ownClock, seed, ...options };
      return openDatabaseIn<T, object, undefined>(emptyDirectory(), { ...program, node: node as never });
    };
    network.setFaults({ delayMs: [1, 1] });
    this.members = await this.drive(Promise.all(Object.keys(PEERS).map(open)));
    return this;
  }

  /** The leader, and then the followers. */
  get byRole() {
    const leader = defined(this.members.find(({ metrics }) => metrics.value.role === "leader"));
    const [one, other] = this.members.filter((db) => db !== leader);
    return [leader, defined(one), defined(other)] as const;
  }

  /** The time stands still while a file call is under way. */
  async drive<R>(work: Promise<R>): Promise<R> {
    const progress = { hasEnded: false };
    const end = () => (progress.hasEnded = true);
    for (work.then(end, end); ; this.clock.runNext()) {
      do await settled();
      while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
      if (progress.hasEnded) return work;
    }
  }

  advance(ms: number): Promise<void> {
    return this.drive(pause(ms, this.clock));
  }

  async stop(): Promise<void> {
    await this.drive(Promise.all(this.members.map((db) => db.stop())));
  }
}
