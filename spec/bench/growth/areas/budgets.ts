// Cases with a budget at their large size. These sizes are round, because the budgets name them.
import { setTimeout as sleep } from "node:timers/promises";
import { type Observable, Subject } from "rxjs";
import { median } from "../../load.js";
import { openStores, THREE } from "../clusters.js";
import { atOnce, range, until } from "../loops.js";
import { ownCpuMs } from "../../usage.js";
import { COUNTER, fill, rowOf, tableProgram } from "../programs.js";
import type { Case, Rig } from "../rig.js";
import { connectOverHttp } from "./clients.js";

export const BUDGETS: readonly Case[] = [
  { name: "rollout-up", size: 5_000, unit: "rows", run: rollout },
  { name: "client-reads", size: 500, unit: "reads at once", run: concurrentReads },
  { name: "subscribers-churn", size: 2_000, unit: "subscribers", run: churn },
];

const ROLLOUT_MS = 8000;
const CHURN_ROUNDS = 5;

/** One member of three is upgraded, and has a subscriber. Both times are real ones, so a busy machine stretches both. */
async function rollout(rig: Rig, size: number): Promise<void> {
  const program = tableProgram(rig);
  const { cluster, store } = await openStores(rig, { ...program, ids: THREE });
  await fill(store, size);
  let upMs = 0;
  function up({ rows }: typeof program.initial): typeof program.initial {
    const began = performance.now();
    const converted = new rig.library.rxraft.Table(
      [...rows].map(([id, row]) => [id, { ...row, isDone: true }] as const),
    );
    upMs += performance.now() - began;
    return { rows: converted };
  }
  const migrations = { 1: { before: program.reducer, up } };
  const upgraded = await cluster.restart("a", { version: 1, versionOf: () => 0, migrations });
  let shownRows = 0;
  upgraded.state.subscribe({ ...rig.observer, next: ({ rows }) => (shownRows = rows.size) });
  await cluster.caughtUp();

  upMs = 0;
  let rowCount = size;
  const began = performance.now();
  while (performance.now() - began < ROLLOUT_MS) {
    await cluster.member("b").dispatch([rowOf(rowCount++)]);
    await sleep(5);
  }
  rig.budget("the share of the thread that `up` takes in a rollout", upMs / (performance.now() - began), 0.1);
  await until(() => shownRows === rowCount); // the subscriber may skip states, but not the last
}

async function concurrentReads(rig: Rig, size: number): Promise<void> {
  const { server, client } = await connectOverHttp(rig);
  let requests = 0;
  server.on("request", () => requests++);
  await rig.linear("`read`", () => atOnce(size, () => client.read()));
  rig.budget("the requests of one client", requests, 50);
}

async function churn(rig: Rig, size: number): Promise<void> {
  const { store } = await openStores(rig, COUNTER);
  function cpuMsFor(stream: Observable<unknown>): number {
    globalThis.gc?.();
    const before = ownCpuMs();
    const subscriptions = range(size).map(() => stream.subscribe(rig.observer));
    for (const subscription of subscriptions) subscription.unsubscribe();
    return ownCpuMs() - before;
  }
  for (const name of ["events", "metrics", "state", "transitions"] as const) {
    const ratios = range(CHURN_ROUNDS).map(() => cpuMsFor(store[name]) / cpuMsFor(new Subject()));
    rig.budget(`subscribing and unsubscribing, \`${name}\` ÷ a \`Subject\``, median(ratios), 2);
  }
}
