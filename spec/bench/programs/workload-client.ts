// The process of a service that keeps its orders or its rate limiter elsewhere: in rxraft, PostgreSQL or Redis.
import { setImmediate as nextTask } from "node:timers/promises";
import type { ChainableCommander } from "ioredis";
import type * as Client from "../../../lib/remote/client/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import type { LoadOrder } from "../load.js";
import type { Arrivals } from "../open-loop.js";
import { obey } from "../orders.js";
import {
  anyId,
  anyUser,
  type Calls,
  callsOf,
  EXPIRY_MS,
  HOT_ITEM,
  loadWith,
  NOTE,
  trafficWith,
  type Work,
} from "./workloads.js";

export type WorkloadClientTask = { readonly port: number } & (
  | { readonly type: "rxraft"; readonly build: string; readonly work: Work; readonly token: string }
  | { readonly type: "postgres"; readonly password: string }
  | { readonly type: "redis" }
);

export type WorkloadClientOrders = typeof ORDERS;

const HOST = "127.0.0.1";
const CONNECTIONS = 32;
const REPLICA_TIMEOUT_MS = 30_000;

/** One prepared statement and one round trip, which is PostgreSQL's best case. */
const PLACE_ORDER = `
  WITH s AS (UPDATE stock SET units = units - 1 WHERE item = $2),
    c AS (UPDATE customers SET orders = orders + 1 WHERE id = $1)
  INSERT INTO orders (customer, item, note) VALUES ($1, $2, $3) RETURNING id`;
const TAKE_UNIT = "UPDATE stock SET units = units - 1 WHERE item = $1 RETURNING units";
const LATEST_ORDERS = "SELECT id, item FROM orders WHERE customer = $1 ORDER BY id DESC LIMIT 3";

async function open(task: WorkloadClientTask): Promise<Calls> {
  if (task.type === "postgres") return await openPostgres(task.port, task.password);
  if (task.type === "redis") return await openRedis(task.port);
  const { connect } = (await import(entryPointIn(task.build, "rxraft/client"))) as typeof Client;
  const store = await connect(`http://${HOST}:${task.port}`, { token: task.token, state: false });
  return callsOf(store, task.work);
}

async function openPostgres(port: number, password: string): Promise<Calls> {
  const { Pool } = await import("pg");
  const login = { user: "postgres", password, database: "postgres" };
  const pool = new Pool({ host: HOST, port, ...login, max: CONNECTIONS, idleTimeoutMillis: 0 });
  const write = () => pool.query({ name: "write", text: PLACE_ORDER, values: [anyId(), anyId(), NOTE] });
  const read = () => pool.query({ name: "read", text: LATEST_ORDERS, values: [anyId()] });
  const take = (item: number) => pool.query({ name: "take", text: TAKE_UNIT, values: [item] });
  return { write, read, stale: read, take: () => take(anyId()), hot: () => take(HOT_ITEM) };
}

/** `WAIT` blocks its connection, so the writes of one moment share one. */
async function openRedis(port: number): Promise<Calls> {
  const { Redis } = await import("ioredis");
  const redis = new Redis({ host: HOST, port, enableAutoPipelining: true });
  let batch: { readonly pipeline: ChainableCommander; readonly replicated: Promise<void> } | null = null;
  const send = async (pipeline: ChainableCommander): Promise<void> => {
    await nextTask();
    batch = null;
    const answers = (await pipeline.call("WAIT", 1, REPLICA_TIMEOUT_MS).exec()) ?? [];
    for (const [error] of answers) if (error !== null) throw error;
    if (!(Number(answers.at(-1)?.[1]) >= 1)) throw new Error("no replica of Redis has received the write");
  };
  const write = (): Promise<void> => {
    const [pipeline, user] = [batch?.pipeline ?? redis.pipeline(), anyUser()];
    pipeline.incr(user).pexpire(user, EXPIRY_MS);
    return (batch ??= { pipeline, replicated: send(pipeline) }).replicated;
  };
  const read = () => redis.get(anyUser());
  return { write, read, stale: read };
}

const calls = await open(JSON.parse(process.argv[2] ?? "") as WorkloadClientTask);

const ORDERS = {
  load: (order: LoadOrder) => loadWith(calls, order),
  traffic: (arrivals: Arrivals) => trafficWith(calls, arrivals),
};

await obey(ORDERS);
