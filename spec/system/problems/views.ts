import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { BehaviorSubject, EMPTY } from "rxjs";
import type { RaftMetrics } from "../../../lib/index.js";
import { framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { stateItem } from "../../../lib/ops/dashboard/facts.js";
import { healthOf } from "../../../lib/ops/dashboard/health.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { partsOf } from "../../../lib/ops/dashboard/words.js";
import { metricsText } from "../../../lib/ops/telemetry/metrics-text.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";

export const textOf = (metrics: RaftMetrics): string =>
  metricsText({ id: metrics.nodeId, events: EMPTY, metrics: new BehaviorSubject(metrics) })();

/** The sum of `rxraft_problems` with this code. */
export function gaugeOf(members: readonly RaftMetrics[], code: string): number {
  const series = new RegExp(`^rxraft_problems\\{.*code="${code}".*\\} (\\d+)$`, "m");
  return members.map(textOf).reduce((sum, text) => sum + Number(defined(series.exec(text))[1]), 0);
}

/** Runs `rxraft status --check` against members that have these metrics. */
export async function statusOf(members: readonly RaftMetrics[]) {
  const { code, notes } = await runStatus(members, { check: true });
  return { code, text: notes.join("\n") };
}

/** The rows that `rxraft status --json` prints. */
export async function statusRowsOf(members: readonly RaftMetrics[]) {
  return JSON.parse((await runStatus(members, { check: true, json: true })).out) as unknown[];
}

async function runStatus(members: readonly RaftMetrics[], flags: Record<string, boolean>) {
  const servers = members.map((metrics) =>
    createServer((_, response) => response.setHeader("Content-Type", "application/json").end(JSON.stringify(metrics))),
  );
  await Promise.all(servers.map((server) => once(server.listen(0, "127.0.0.1"), "listening")));
  const urls = servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const fixture = new ClientFixture();
  try {
    return await fixture.run("status", [], urls, flags);
  } finally {
    fixture.close();
    for (const server of servers) server.close().closeAllConnections();
  }
}

/** What a dashboard says that has just connected to these members. */
export function summaryOf(members: readonly RaftMetrics[]) {
  const history = new History();
  for (const metrics of members) {
    history.add(metrics.nodeId, { type: "Connected", clockOffsetMs: 0 }, 1_000);
    history.add(metrics.nodeId, stateItem(metrics), 1_000);
  }
  expect(history.skipped).toBe(0);
  const frame = defined(framesOf(history).at(-1));
  const health = healthOf(frame, history.metricsAt(frame));
  return { ...health, headline: partsOf(health.headline).join("") };
}
