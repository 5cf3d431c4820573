// Events and metrics: their subscribers, operators, watchers and exporters.
import { setImmediate as nextTurn } from "node:timers/promises";
import { lastValueFrom, type Observable, Subject, take } from "rxjs";
import type { Problem } from "../../../../lib/index.js";
import type { FakeNode } from "../../../../lib/testing/index.js";
import { finish, openStores } from "../clusters.js";
import { command, opsOf, serve, TOKEN } from "../http.js";
import { inWaves, oneByOne, range } from "../loops.js";
import { endedChildrenCpuMs } from "../../usage.js";
import { COUNTER, rowOf } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const EVENTS: readonly Case[] = [
  { name: "subscribers", size: 97, unit: "subscribers", run: subscribers },
  { name: "buffers", size: 9_100, unit: "buffered events", run: buffers },
  { name: "alerts", size: 19, unit: "problems", run: alerts },
  { name: "watch", size: 470, unit: "writes whose events are kept", run: watch },
  { name: "prometheus", size: 2, maxSize: 3, unit: "members in one registry", run: prometheus },
  { name: "call-counts", size: 2_900, unit: "counted calls", run: callCounts },
];

async function subscribers(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, COUNTER);
  const streams: Record<string, Observable<unknown>> = {
    events: store.events,
    metrics: store.metrics,
    state: store.state,
    transitions: store.transitions,
    "committed()": store.node.committed(),
    "toAlerts()": store.metrics.pipe(rig.library.rxraft.toAlerts()),
  };
  for (const [name, stream] of Object.entries(streams)) {
    const subscriptions = range(size).map(() => stream.subscribe(rig.observer));
    await cluster.advance(200);
    await rig.linear(`100 writes, \`${name}\``, () => oneByOne(100, () => store.dispatch(1)));
    for (const subscription of subscriptions) subscription.unsubscribe();
  }
}

async function buffers(rig: Rig, size: number): Promise<void> {
  const { rxraft, testing } = rig.library;
  function overflow(node: FakeNode): void {
    for (let count = 0; count < 3 * size; count++) node.emit("PeerUnreachable", { peer: "b" });
  }
  for (const onOverflow of ["dropOldest", "dropNewest"] as const)
    await rig.linear(`\`bufferEvents\`, ${onOverflow}`, async () => {
      const node = new testing.FakeNode();
      node.events.pipe(rxraft.bufferEvents(async () => {}, { capacity: size, onOverflow })).subscribe(rig.observer);
      overflow(node);
      await nextTurn();
    });
  await rig.linear("`recent`", () => {
    const node = new testing.FakeNode();
    const past = rxraft.recent(node, size);
    past.subscribe(rig.observer);
    overflow(node);
    past.subscribe(rig.observer);
  });
}

async function alerts(rig: Rig, size: number): Promise<void> {
  const { toAlerts } = rig.library.rxraft;
  const codes = ["pipeStuck", "memberUnreachable", "callsFailing"];
  const common = { severity: "warning", sinceTime: 0, message: "", nextStep: "" };
  const problems = range(size).map((at) => ({ ...common, code: codes[at % 3], subject: `s${at}` }) as Problem);
  const operators = { single: toAlerts({ fireAfterMs: 0 }), grouped: toAlerts({ fireAfterMs: 0, group: true }) };
  for (const [kind, operator] of Object.entries(operators))
    await rig.linear(`500 changes of the list, ${kind}`, () => {
      const lists = new Subject<{ problems: Problem[] }>();
      const subscription = lists.pipe<unknown>(operator).subscribe(rig.observer);
      for (const at of range(500)) lists.next({ problems: problems.slice(0, at + 1) });
      subscription.unsubscribe();
    });
}

async function watch(rig: Rig, size: number): Promise<void> {
  const { store } = await openStores(rig, COUNTER);
  const limits = { maxBufferedEvents: 100 * size + 1000, maxBufferedEventBytes: 2 ** 28 };
  const { handler, ask } = opsOf(rig, store, { inspect: true, limits });
  const { url } = await serve(rig, handler);
  let eventCount = 0;
  const counting = store.events.subscribe({ ...rig.observer, next: () => eventCount++ });
  await oneByOne(size, (at) => store.dispatch(rowOf(at)));
  counting.unsubscribe();

  await rig.linear("`watchCluster` from the start", async () => {
    const { metrics, events } = rig.library.client.watchCluster([url], { token: TOKEN, since: "start" });
    const subscription = metrics.subscribe(rig.observer);
    await lastValueFrom(events.pipe(take(eventCount)));
    subscription.unsubscribe();
  });
  const print = (count: number, ...words: string[]) =>
    command(rig, ...words, "--since", "start", "--count", `${count}`, "--endpoint", url);
  await rig.linear("`rxraft events --all`", () => print(eventCount, "events", "--all"), endedChildrenCpuMs);
  await rig.linear("`rxraft transitions`", () => print(size, "transitions"), endedChildrenCpuMs);
  await rig.linear("10 searches in /transitions.json", () =>
    oneByOne(10, () => ask("/transitions.json?match=nothing")),
  );
  await rig.constant("100 scrapes", () => oneByOne(100, () => ask("/metrics")));
}

async function prometheus(rig: Rig, size: number): Promise<void> {
  const { Registry } = await import("@prometheus-io/client");
  const registry = new Registry();
  const { cluster, store } = await openStores(rig, { ...COUNTER, ids: range(size).map((at) => `m${at}`) });
  for (const member of cluster.members) rig.library.prometheus.registerMetrics(member, { registry });
  await rig.linear("20 writes", () => oneByOne(20, () => store.dispatch(1)));
  await rig.linear("idle for 5 s", () => cluster.advance(5000));
  await rig.linear("20 scrapes", () => oneByOne(20, () => registry.metrics()));
}

async function callCounts(rig: Rig, size: number): Promise<void> {
  const { Registry } = await import("@prometheus-io/client");
  const registry = new Registry();
  const { cluster, store } = await openStores(rig, COUNTER);
  const client = await cluster.connect();
  rig.library.prometheus.registerMetrics(store, { registry });
  for (const [place, caller] of Object.entries({ member: store, client })) {
    caller.events.pipe(rig.library.rxraft.ofType("CallsEnded")).subscribe(rig.observer);
    const write = () => caller.dispatch(1);
    await rig.linear(`writes of a ${place}`, () => finish(cluster, inWaves(size, write, 100)));
    await rig.constant(`50 more reports of a ${place}`, () => oneByOne(50, () => finish(cluster, write(), 300)));
  }
  await rig.constant("50 scrapes", () => oneByOne(50, () => registry.metrics()));
}
