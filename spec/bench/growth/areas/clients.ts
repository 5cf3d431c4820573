// Remote stores: their views, their calls, and their users and credentials.
import { firstValueFrom } from "rxjs";
import type { Grant } from "../../../../lib/ops/http/index.js";
import { defined } from "../../../support/defined.js";
import { finish, NO_TIMEOUT_MS, openStores, PATIENT } from "../clusters.js";
import { serve } from "../http.js";
import { atOnce, inWaves, oneByOne, range } from "../loops.js";
import { COUNTER, type Row, rowOf } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const CLIENTS: readonly Case[] = [
  { name: "client-view", size: 2_700, unit: "rows in the view", run: views },
  { name: "client-read", size: 3_100, unit: "rows in the view", run: unchangedView },
  { name: "client-count", size: 83, unit: "clients", run: manyClients },
  { name: "client-burst", size: 930, unit: "calls at once", run: burst },
  { name: "client-users", size: 170, unit: "users of one client", run: users },
  { name: "client-credentials", size: 130, unit: "subscribers whose token is checked", run: credentials },
];

type Rows = readonly Row[];

const EDITS: Readonly<Record<string, (rows: Rows, id: number) => Rows>> = {
  "edit one": (rows, id) => rows.with(id % rows.length, { ...rowOf(id), isDone: true }),
  prepend: (rows, id) => [rowOf(-id), ...rows],
  "move the first to the end": (rows) => [...rows.slice(1), ...rows.slice(0, 1)],
  reverse: (rows) => rows.toReversed(),
};

const VIEWS = [
  { kind: "the state", edits: Object.keys(EDITS), view: (rows: Rows) => rows },
  { kind: "copied rows", edits: ["edit one", "prepend"], view: (rows: Rows) => rows.map((row) => ({ ...row })) },
  {
    kind: "an object of rows",
    edits: ["edit one", "prepend"],
    view: (rows: Rows) => Object.fromEntries(rows.map((row) => [`k${row.id}`, row])),
  },
];

async function views(rig: Rig, size: number): Promise<void> {
  for (const { kind, edits, view } of VIEWS) {
    const { cluster } = await openStores(rig, {
      initial: range(size).map(rowOf),
      reducer: (rows: Rows, [name, id]: [string, number]) => defined(EDITS[name])(rows, id),
    });
    const grant = { user: "ann", allow: true, view };
    const client = await rig.linear(`connect, ${kind}`, () => cluster.connect({ grant }));
    for (const name of edits) {
      const dispatch = (at: number) => finish(cluster, client.dispatch([name, at + 1], PATIENT));
      await rig.linear(`10 times ${name}, ${kind}`, () => oneByOne(10, dispatch));
    }
    await cluster.close();
  }
}

async function unchangedView(rig: Rig, size: number): Promise<void> {
  const { cluster } = await openStores(rig, { initial: range(size).map(rowOf), reducer: (rows) => rows });
  const client = await cluster.connect();
  const read = () => client.read(PATIENT);
  await rig.constant("10 reads of an unchanged view", () => finish(cluster, oneByOne(10, read)));
  await rig.constant("10 such reads at once", () => finish(cluster, atOnce(10, read)));
}

async function manyClients(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, {
    initial: 0,
    context: true,
    reducer(count: number, action: string, { client, whenGone }) {
      if (action === "here") whenGone(`tab ${client}`, "gone");
      return count + 1;
    },
  });
  const clients = await rig.linear("connect, with presence", () =>
    atOnce(size, () => cluster.connect({ presence: "here" })),
  );
  await rig.linear("idle for 20 s", () => cluster.advance(20_000));
  await rig.linear("20 writes that all see", () =>
    oneByOne(20, async () => {
      await store.dispatch("write");
      await cluster.advance(100);
    }),
  );
  await rig.linear("one write of each", () =>
    finish(cluster, Promise.all(clients.map((each) => each.dispatch("write")))),
  );
  await rig.linear("stop", () => finish(cluster, Promise.all(clients.map((each) => each.stop()))));
}

const QUERIES = { plus: ({ state }: { readonly state: number }, more: number): number => state + more };
const whole = (count: number): number => count;

/** A counter and its client over HTTP. The token "service" has a role. Others name their user, before any dot. */
export async function connectOverHttp(rig: Rig, token: string | (() => string) = "service") {
  const { store } = await openStores(rig, { ...COUNTER, queries: QUERIES });
  const handler = rig.library.ops.storeHandler(store, {
    authorize({ headers }): "write" | Grant<number> {
      const [user = ""] = String(headers.authorization).replace("Bearer ", "").split(".");
      return user === "service" ? "write" : { user, view: whole, allow: true, queries: ["plus"] };
    },
  });
  const { server, url } = await serve(rig, handler);
  const client = await rig.library.client.connect<typeof store>([url], { token, requestTimeoutMs: NO_TIMEOUT_MS });
  rig.atEnd(() => client.stop());
  return { store, server, client };
}

async function burst(rig: Rig, size: number): Promise<void> {
  const { client } = await connectOverHttp(rig);
  await rig.linear("`dispatch`", () => atOnce(size, (at) => client.dispatch(at)));
  await rig.linear("`query`", () => atOnce(size, (at) => client.query("plus", at)));
}

async function users(rig: Rig, size: number): Promise<void> {
  const { client } = await connectOverHttp(rig);
  const as = (at: number) => ({ token: `user-${at}` });
  await rig.linear("a write of each, 50 at once", () => inWaves(size, (at) => client.dispatch(1, as(at)), 50));
  await rig.linear("a write of each, all at once", () => atOnce(size, (at) => client.dispatch(1, as(at))));
  await rig.linear("a query of each, all at once", () => atOnce(size, (at) => client.query("plus", 1, as(at))));
  await rig.constant("200 writes of one user afterwards", () => oneByOne(200, () => client.dispatch(1, as(0))));
}

/** Each subscriber gets another token of the same user, as from a provider that signs one for each call. */
async function credentials(rig: Rig, size: number): Promise<void> {
  let issued = 0;
  const { client } = await connectOverHttp(rig, () => `ann.${issued++}`);
  await rig.linear("subscribe to `state`", () => atOnce(size, () => firstValueFrom(client.state)));
  await rig.linear("follow one query", () => atOnce(size, () => firstValueFrom(client.follow("plus", 1))));
  await rig.linear("a write with each token", () => atOnce(size, (at) => client.dispatch(at)));
  await rig.constant("200 writes afterwards", () => oneByOne(200, (at) => client.dispatch(at)));
}
