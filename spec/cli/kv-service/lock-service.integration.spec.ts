import { firstValueFrom, ReplaySubject } from "rxjs";
import { connect, onSchedule } from "../../../lib/remote/client/index.js";
import type { ApplicationOverview } from "../../../lib/store/coordination/overview.js";
import { type AccessRecord, bearerTokens } from "../../../lib/ops/http/index.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, refusal } from "../../support/http-fixture.js";
import { KvCluster } from "../../support/kv-cluster.js";

let cluster: KvCluster;

/** Sends a request for the lock `a/b`, whose claim and owner are named after `who`. */
async function ask(method: string, who: string, more = "", token = ""): Promise<[number, unknown]> {
  const query = `claim=${who.padEnd(16, "-")}${method === "PUT" ? `&owner=${who}` : ""}${more}`;
  const headers = token === "" ? {} : { Authorization: `Bearer ${token}` };
  const response = await fetch(`${cluster.url()}/store/locks/a/b?${query}`, { method, headers });
  return [response.status, response.status === 204 ? null : await response.json()];
}

const withCode = (code: string): unknown => ({ error: expect.objectContaining({ code }) as unknown });

describe("the locks of the key-value service", () => {
  afterEach(() => cluster.close());

  it("pass from curl to a client and back, with growing tokens", async () => {
    cluster = await KvCluster.open("a");
    const [, first] = (await ask("PUT", "ann")) as [number, { token: number }];
    const waiting = (await cluster.connect({ name: "bob" })).lock("a/b");
    await eventually(() => cluster.owners().length === 2);
    expect(await ask("DELETE", "ann")).toEqual([204, null]);
    const lock = await waiting;
    expect(lock.fencingToken).toBeGreaterThan(first.token);
    expect(await ask("PUT", "cy")).toEqual([409, withCode("queued")]);
    await lock.release();
    expect(await ask("PUT", "cy")).toMatchObject([200, { token: expect.any(Number) as unknown }]);
  });

  it("run a schedule with `anywhere` in a client", async () => {
    cluster = await KvCluster.open("a");
    const runs = new ReplaySubject<number>();
    const options = { name: "tick", anywhere: true } as const;
    onSchedule(await cluster.connect(), "* * * * * *", ({ attempt }) => runs.next(attempt), options);
    expect(await firstValueFrom(runs)).toBe(1);
  });

  it("answer a waiting request when the node stops, and keep holder and queue in a snapshot", async () => {
    cluster = await KvCluster.open("a");
    const [, { token }] = (await ask("PUT", "ann", "&ttlMs=600000")) as [number, { token: number }];
    const waiting = ask("PUT", "bob", "&ttlMs=600000&waitMs=60000");
    await eventually(() => cluster.owners().length === 2);
    await cluster.server().node.takeSnapshot();
    await cluster.server().service.drain(600_000);
    expect(await waiting).toEqual([409, withCode("queued")]);
    await cluster.server().stop();
    await cluster.start("a");
    expect(cluster.owners()).toEqual(["ann", "bob"]);
    expect(await ask("PUT", "ann", `&token=${token}`)).toMatchObject([200, { token }]);
  });

  it("let a request wait for longer than a socket may be silent", async () => {
    cluster = await KvCluster.open("a", { limits: { callTimeoutMs: 20, bodyTimeoutMs: 20, streamStallMs: 20 } });
    await ask("PUT", "ann");
    expect(await ask("PUT", "bob", "&waitMs=200")).toEqual([409, withCode("queued")]);
  });

  it("give waiting requests at most half of the connections, and still take renewals and releases", async () => {
    cluster = await KvCluster.open("a", { limits: { maxConnections: 4 } });
    const [, { token }] = (await ask("PUT", "ann")) as [number, { token: number }];
    const first = ask("PUT", "bob", "&waitMs=60000");
    await eventually(() => cluster.owners().length === 2);
    const second = ask("PUT", "cy", "&waitMs=60000");
    await eventually(() => cluster.owners().length === 3);
    expect(await ask("PUT", "dee", "&waitMs=60000")).toEqual([503, withCode("overloaded")]);
    expect((await ask("PUT", "ann", `&token=${token}&waitMs=1000`))[0]).toBe(200);
    await ask("DELETE", "ann");
    expect((await first)[0]).toBe(200);
    await ask("DELETE", "bob");
    expect((await second)[0]).toBe(200);
  });

  it("need the role write, and leave a trace of each denial", async () => {
    const tokens = { read: "token-of-a-reader", write: "token-of-a-writer" };
    const records: AccessRecord[] = [];
    cluster = await KvCluster.open("a", { authorize: bearerTokens(tokens), onAccess: (each) => records.push(each) });
    expect((await ask("PUT", "ann"))[0]).toBe(401);
    await expect(cluster.connect({ token: tokens.read })).rejects.toThrow("use credentials with the role write");
    expect((await ask("PUT", "ann", "", tokens.write))[0]).toBe(200);
    const list = await fetch(`${cluster.url()}/store/locks`, { headers: { Authorization: `Bearer ${tokens.read}` } });
    expect(await list.json()).toMatchObject({ locks: [{ name: "a/b", holder: { owner: "ann" } }] });
    expect(records).toMatchObject([
      { denial: "unauthorized", resource: "/store/<key>" },
      { denial: "forbidden", resource: "/store/<key>" },
    ]);
  });

  it("appear in /application.json: a hundred of them, the contended ones first, or those that match", async () => {
    cluster = await KvCluster.open("a");
    const store = await cluster.connect({ name: "bob" });
    await Promise.all(Array.from({ length: 120 }, (_, i) => store.lock(`${i}`)));
    for (let i = 0; i < 8; i += 1) await ask("PUT", `ann${i}`);
    const overview = async (query: string): Promise<ApplicationOverview> => {
      const response = await fetch(`${cluster.url()}/application.json${query}`);
      return ((await response.json()) as { application: ApplicationOverview }).application;
    };
    const { locks, clients } = await overview("");
    expect([locks.total, locks.items.length, locks.items[0]?.queue.length]).toEqual([121, 100, 5]);
    expect(locks.items[0]).toMatchObject({ name: "a/b", holder: { owner: "ann0" }, queueLength: 7 });
    expect(JSON.stringify(locks)).not.toContain("ann0---"); // the id of a claim
    expect(clients.total).toBe(9);
    expect(clients.items.at(-1)).toMatchObject({ owner: "bob", user: null, hasStream: false, count: 1, holds: 120 });
    expect(await overview("?match=99")).toMatchObject({ locks: { items: [{ name: "99" }] }, clients: { total: 0 } });

    const whole = await (await fetch(`${cluster.url()}/application.json?all=true`)).text();
    expect(JSON.parse(whole)).toMatchObject({
      node: "a",
      tables: { claims: { length: 128 }, schedules: [], streams: [] },
    });
    expect(whole).not.toContain("ann0---");
    expect((await fetch(`${cluster.url()}/application.json?all=true&match=9`)).status).toBe(400);
  });

  it("tell a client what to type if it leaves out the path or `state: false`", async () => {
    cluster = await KvCluster.open("a");
    const url = cluster.url();
    await expect(connect(url)).rejects.toThrow(`connect to ${url}/store with \`state: false\``);
    await expect(connect(`${url}/store`)).rejects.toThrow(/no state and no actions; connect with `state: false`$/);
  });
});

it("a node whose state machine has no locks says so", async () => {
  const http = await HttpFixture.open();
  try {
    expect(refusal(await http.send("GET", "/store/locks"))).toMatchObject({ status: 409, code: "no_locks" });
    expect(await http.json("/application.json")).toMatchObject({ application: null });
    expect(await http.json("/application.json?all=true")).toMatchObject({ tables: null });
    await expect(connect(http.url("/store"), { state: false })).rejects.toThrow("this node has no locks, because");
  } finally {
    await http.close();
  }
});
