import type { Order } from "../../../examples/orders/schema.js";
import { bundle } from "../../store/sqlite/bundle.js";
import { Cluster, IDS, peersAt } from "../cluster.js";
import { bytesOnDisk } from "../disk-usage.js";
import type { Program } from "../orders.js";
import { requireOptimizedDriver } from "../sqlite-driver.js";
import type { Stage } from "../stage.js";
import { cpuMs } from "../usage.js";
import { Ledger } from "./ledger.js";
import type { ServiceOrders, ServiceTask } from "./member.js";

/** Each follows the list of their own orders. */
export const USERS = Array.from({ length: 1000 }, (_, at) => `user-${at}`);

export type Member = Program<ServiceOrders>;

export interface Sample {
  readonly atMs: number;
  /** Of all members, since their start. */
  readonly cpuMs: number;
  readonly members: readonly ReturnType<ServiceOrders["sample"]>[];
}

/** Three processes with the orders service, and the records of what they have answered. */
export class OrdersService {
  /** Some first results, roughly by age, each with the place of the member that gave it. */
  readonly results: { readonly order: Order; readonly at: number }[] = [];

  private constructor(
    readonly members: readonly Member[],
    readonly ledger: Ledger,
    private readonly directories: readonly string[],
  ) {}

  static async start(stage: Stage): Promise<OrdersService> {
    requireOptimizedDriver();
    const script = await bundle("spec/bench/orders-service/member.ts", stage.setting.build, stage.emptyDirectory());
    const peers = peersAt(await stage.ports(IDS.length));
    const directories = IDS.map(() => stage.emptyDirectory());
    const expiryMs = 1000 * stage.setting.expirySeconds;
    const env = { PAY_WITHIN_MS: String(expiryMs) };
    const { members } = await Cluster.start<ServiceOrders>("the orders service", IDS.length, (at) => {
      const node = { id: IDS[at] ?? "", peers, dataDir: directories[at] ?? "" };
      const task: ServiceTask = { node, users: USERS, followed: USERS.filter((_, user) => user % IDS.length === at) };
      return stage.start<ServiceOrders>(process.execPath, [script, JSON.stringify(task)], env).ready();
    });
    return new OrdersService(members, new Ledger(expiryMs), directories);
  }

  /** Each member gets so many callers, which write without a pause. */
  async runCallers(callers: number, seconds: number): Promise<void> {
    const order = { callers, isApart: true, warmSeconds: 0, seconds };
    await Promise.all(this.members.map((member) => member.ask("load", order)));
  }

  /** Orders keep arriving while samples are taken. */
  async startArrivals(perSecond: number, seconds: number): Promise<void> {
    const share = { perSecond: perSecond / this.members.length, seconds };
    await Promise.all(this.members.map((member) => member.ask("startArrivals", share)));
  }

  /** Waits for the last arrival, and for all answers. */
  async finishArrivals(): Promise<void> {
    await Promise.all(this.members.map((member) => member.ask("finishArrivals")));
  }

  /** Collects what the members have seen since the last sample, and adds it to the records. */
  async sample(): Promise<Sample> {
    const members = await Promise.all(this.members.map((member) => member.ask("sample")));
    const sample = { atMs: performance.now(), cpuMs: cpuMs(this.members), members };
    for (const [at, seen] of members.entries()) {
      this.ledger.add(seen);
      for (const order of seen.results) this.results.push({ order, at });
    }
    return sample;
  }

  diskBytes(): number[] {
    return this.directories.map((directory, at) => bytesOnDisk({ directory, pid: this.members[at]?.pid }));
  }
}
