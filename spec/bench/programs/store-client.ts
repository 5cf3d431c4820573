// A process with clients of a store, or of etcd through `etcd3`. ../peers/etcd/store is the same program in Go.
import { setTimeout as sleep } from "node:timers/promises";
import { closedLoop, keyNames, KEYS, type LoadOrder, PAYLOAD_BYTES } from "../load.js";
import { obey } from "../orders.js";
import { type Driver, type DriverTask, openDriver } from "./store-drivers.js";

export type StoreClientOrders = typeof ORDERS;

interface To {
  /** The address of a server. */
  readonly to: string;
}

const LIVE_KEY = "live";
const NAMES = keyNames(KEYS);

const task = JSON.parse(process.argv[2] ?? "") as DriverTask;
const drivers = new Map<string, Driver>();
const kept: { readonly held: boolean }[] = [];
/** For each following client, the number of the change that it shows. */
const shown: number[] = [];
/** By the number of a change: when each client has shown it, or a later one. */
const arrivals = new Map<number, number[]>();
let writes = 0;

const ORDERS = {
  async load(order: LoadOrder & To) {
    const driver = await driverOf(order.to);
    return closedLoop(order, () => driver.write(NAMES[(writes += 1) % KEYS] ?? "", valueOf(writes)));
  },

  /** Takes a lock again and again. Returns when this process got it, and when it began to release it. */
  async contend({
    to,
    name,
    ttlMs,
    holdMs,
    seconds,
  }: To & Record<"ttlMs" | "holdMs" | "seconds", number> & { name: string }) {
    const driver = await driverOf(to);
    const holds: [gotAt: number, leftAt: number][] = [];
    for (const until = now() + 1000 * seconds; now() < until;) {
      const lock = await driver.lock(name, ttlMs);
      const gotAt = now();
      if (holdMs > 0) await sleep(holdMs);
      holds.push([gotAt, now()]);
      await lock.release();
    }
    return holds;
  },

  /** Takes locks at a steady pace, and keeps them. */
  async keep({ to, names, ttlMs, everyMs }: To & { names: readonly string[]; ttlMs: number; everyMs: number }) {
    const driver = await driverOf(to);
    await paced(names.length, everyMs, async (at) => kept.push(await driver.lock(names[at] ?? "", ttlMs)));
  },
  countHeld: () => kept.filter(({ held }) => held).length,

  /** Adds a client for each address. */
  async follow({ addresses }: { addresses: readonly string[] }) {
    for (const address of addresses) {
      const client = shown.push(0) - 1;
      await (await openDriver(task, address)).follow(LIVE_KEY, (value) => noteShown(client, parseInt(value)));
    }
  },

  /** Writes the changes that follow number `after`. Returns when it began each. */
  async change({ to, after, count, everyMs }: To & Record<"after" | "count" | "everyMs", number>) {
    const driver = await driverOf(to);
    const sentAt: number[] = [];
    await paced(count, everyMs, (at) => (sentAt.push(now()), driver.write(LIVE_KEY, valueOf(after + at + 1))));
    return sentAt;
  },

  /** Waits until all clients show the last of these changes. */
  async arrivals({ after, count }: Record<"after" | "count", number>) {
    while (shown.some((number) => number < after + count)) await sleep(10);
    const times = Array.from({ length: count }, (_, at) => arrivals.get(after + at + 1) ?? []);
    arrivals.clear();
    return times;
  },
};

async function driverOf(address: string): Promise<Driver> {
  const driver = drivers.get(address) ?? (await openDriver(task, address));
  drivers.set(address, driver);
  return driver;
}

function valueOf(number: number): string {
  return String(number).padEnd(PAYLOAD_BYTES, "v");
}

/** In ms, by a clock that all processes of the machine share. */
function now(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** Gives each call a slot of `everyMs`, and ends with the last slot. */
async function paced(count: number, everyMs: number, call: (at: number) => Promise<unknown>): Promise<void> {
  const startedAt = now();
  for (let at = 0; at < count; at += 1) {
    await call(at);
    const leftMs = startedAt + (at + 1) * everyMs - now();
    if (leftMs > 0) await sleep(leftMs);
  }
}

function noteShown(client: number, newest: number): void {
  const at = now();
  for (let number = (shown[client] ?? 0) + 1; number <= newest; number += 1) {
    if (!arrivals.has(number)) arrivals.set(number, []);
    arrivals.get(number)?.push(at);
  }
  shown[client] = newest;
}

await obey(ORDERS);
