/** Calls the orders service of `examples/orders`. */
import { setTimeout } from "node:timers/promises";
import type { Child } from "../support/child.js";

export const PEERS = "a=127.0.0.1:7501/8501,b=127.0.0.1:7502/8502,c=127.0.0.1:7503/8503";
export const URLS = { a: "http://127.0.0.1:8501", b: "http://127.0.0.1:8502", c: "http://127.0.0.1:8503" };
export const IDS = ["a", "b", "c"] as const;
export type Id = (typeof IDS)[number];

export interface Order {
  readonly id: string;
  readonly number: number;
  readonly item: string;
  readonly status: string;
  readonly placedAt: number;
  readonly user: string;
}

export async function post(
  url: string,
  body: object,
  key?: string,
  user?: string,
): Promise<{ status: number; order: Order }> {
  const headers = {
    "content-type": "application/json",
    ...(key !== undefined && { "idempotency-key": key }),
    ...(user !== undefined && { authorization: `Bearer ${user}` }),
  };
  const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(body) });
  return { status: response.status, order: (await response.json()) as Order };
}

/** Polls the readiness check, as a load balancer does. A node is ready only once it votes. */
export async function whenReady(origin: string): Promise<void> {
  while (!(await fetch(`${origin}/raft/readyz`)).ok) await setTimeout(50);
}

/** Expects a clean exit, and no warning but the one that a busy machine causes. */
export async function shutDown(member: Child): Promise<void> {
  member.process.kill("SIGTERM");
  expect(await member.ended).toMatchObject({
    code: 0,
    stderr: expect.not.stringMatching(/RXRAFT_(?!SLOW_QUERY|SLOW_STATEMENT)/),
  });
}
