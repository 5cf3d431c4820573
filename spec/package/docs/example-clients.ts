import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { setTimeout } from "node:timers/promises";
import { connect } from "../../../lib/remote/client/index.js";
import { defined } from "../../support/defined.js";
import { EXAMPLE_TOKEN } from "./user-project.js";

/** For services in `examples/`, a client that uses the service. The client gets the output of each process. */
export const EXAMPLE_CLIENTS: Readonly<Record<string, (outputs: readonly string[]) => Promise<void>>> = {
  "examples/booking-service.ts:1": bookSeats,
  "examples/monitoring.ts:1": scrapeMetrics,
  "examples/feature-flags.ts:1": switchFlag,
  "examples/nest-module.ts:1": countVisit,
};

/** Asks the three nodes of the booking service for 120 seats at once. The service has 100 seats, so it books 100. */
async function bookSeats(outputs: readonly string[]): Promise<void> {
  const urls = outputs.map((output) => /http:\S+/.exec(output)?.[0] ?? "");
  const replies = await Promise.all(
    [...urls, ...urls, ...urls, ...urls].map((url) => fetch(`${url}?seats=10`, { method: "POST" })),
  );
  expect(replies.map(({ status }) => status).toSorted()).toEqual([...Array<number>(10).fill(200), 409, 409]);
}

/** Switches a flag on one process, and expects the change in the event stream of another process. */
async function switchFlag(outputs: readonly string[]): Promise<void> {
  const [a = "", b = ""] = await Promise.all(outputs.map(urlWhenReady));
  const stream = Readable.fromWeb(defined((await fetch(`${b}/flags/events`)).body));
  const put = { method: "PUT", headers: { "content-type": "application/json" }, body: '{"isOn":true}' };
  expect((await fetch(`${a}/flags/unknown`, put)).status).toBe(400);
  expect((await fetch(`${a}/flags/dark-mode`, put)).status).toBe(200);
  const events: string[] = [];
  for await (const line of createInterface(stream)) if (line !== "" && events.push(line) === 2) break;
  stream.destroy();
  expect(events).toEqual([expect.stringContaining('"dark-mode":false'), expect.stringContaining('"dark-mode":true')]);
}

async function countVisit([output = ""]: readonly string[]): Promise<void> {
  const url = await urlWhenReady(output);
  expect(await (await fetch(`${url}/visits`, { method: "POST" })).text()).toBe("1");
  expect(await (await fetch(`${url}/raft/metrics`)).text()).toContain("# TYPE");
  await using store = await connect(`${url}/store`, { token: EXAMPLE_TOKEN });
  await store.dispatch("visit");
  expect(store.state.value).toBe(2);
}

/** Polls the readiness check of a process, as a load balancer does. */
async function urlWhenReady(output: string): Promise<string> {
  const url = defined(/http:\S+/.exec(output)?.[0], "the address of the service");
  for (;;) {
    const { status } = await fetch(`${url}/raft/readyz`);
    if (status === 200) return url;
    expect(status).toBe(503);
    await setTimeout(50);
  }
}

/** Writes through each node of the monitored service, and finds its proposals in its metrics. */
async function scrapeMetrics(outputs: readonly string[]): Promise<void> {
  for (const url of outputs.map((output) => /http:\S+/.exec(output)?.[0] ?? "")) {
    expect((await fetch(new URL("/visits", url), { method: "POST" })).status).toBe(200);
    expect(await (await fetch(url)).text()).toMatch(/^rxraft_proposal_duration_seconds_count\{node_id="."\} [1-9]/m);
  }
}
