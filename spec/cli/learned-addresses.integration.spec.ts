import { filter, firstValueFrom, Subscription } from "rxjs";
import { LearnedAddresses } from "../../lib/cli/learned-addresses.js";
import { connectTo } from "../../lib/cli/store-client.js";
import { watchCluster } from "../../lib/remote/watch/watch-cluster.js";
import { ClientFixture } from "../support/client-fixture.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { type Site, TwoClusters } from "../support/two-clusters.js";

let clusters: TwoClusters;
let fixture: ClientFixture;
let subscription: Subscription;

beforeAll(async () => (clusters = await TwoClusters.open()));
afterAll(() => clusters.close());
beforeEach(() => {
  clusters.reset();
  [fixture, subscription] = [new ClientFixture(), new Subscription()];
});
afterEach(() => {
  fixture.close();
  subscription.unsubscribe();
});

const metricsOf = (sites: Map<string, Site>, id = "a") => defined(sites.get(id)).store.metrics.value;
const run = (name: string, args: string[] = [], flags = {}) =>
  fixture.run(name, args, [clusters.tunnel], { timeoutS: 1, ...flags });

describe("through a tunnel, where the listed addresses lead to another cluster", () => {
  long(
    it.each([
      ["step-down", []],
      ["pause", ["c"]],
    ]),
  )("`%s` changes nothing there, and says why it fails", async (name, args) => {
    expect(await run(name, args)).toMatchObject({
      code: 3,
      error: expect.stringContaining("leads to another cluster"),
    });
    expect(metricsOf(clusters.near, "c").electionsPaused).toBe(false);
    expect(metricsOf(clusters.near)).toMatchObject({
      role: "leader",
      membership: { effective: { voters: ["a", "b", "c"] } },
    });
  });

  it("a change of the members goes through the tunnel, and changes nothing there", async () => {
    const address = "moved:1";
    expect(await run("member set-address", ["c", address], { timeoutS: 600 })).toMatchObject({ code: 0 });
    const addressIn = (sites: Map<string, Site>) => metricsOf(sites).membership.effective.nodes["c"]?.address;
    expect([addressIn(clusters.far), addressIn(clusters.near)]).toEqual([address, ""]);
  });

  it("`status` shows only the node at the tunnel", async () => {
    const stranger = { reachable: false, error: expect.stringContaining("leads to another cluster") };
    expect(JSON.parse((await run("status", [], { json: true })).out)).toMatchObject([
      stranger,
      { id: "b", http: clusters.tunnel },
      stranger,
    ]);
  });

  it("`events` follows only the node at the tunnel", async () => {
    const isTold = new Promise<void>((told) => {
      fixture.onNote = (note) => void (/connection to c: .*another cluster/.test(note) && told());
    });
    const running = run("events", [], { json: true, all: true, since: "start" });
    await Promise.all([isTold, new Promise((printed) => (fixture.onOutput = printed))]);
    fixture.interrupt.abort();
    const runIds = new Set((await running).out.match(/"runId":"[^"]+"/g));
    expect([...runIds]).toEqual([`"runId":"${metricsOf(clusters.far, "b").runId}"`]);
  });

  long(it)(
    "`lock` takes no lock there when the tunnel breaks, but goes on with members of its own cluster",
    async () => {
      const cluster = fixture.client([clusters.tunnel]);
      const store = await connectTo(cluster, fixture.interrupt.signal);
      await Promise.all(cluster.learned.askGiven(60_000));
      clusters.routes.delete("tunnel");
      await expect(store.tryLock("x", { timeoutMs: 1_000 })).rejects.toThrow("leads to another cluster");
      clusters.reset(clusters.far);
      clusters.routes.delete("tunnel");
      expect((await store.lock("y")).held).toBe(true);
      await store.stop();
    },
  );

  long(it)("a watch shows no stranger, and moves on when the tunnel leads elsewhere", async () => {
    const { metrics } = watchCluster(clusters.tunnel);
    subscription.add(metrics.subscribe());
    const until = (isReached: (members: typeof metrics.value.members) => boolean) =>
      firstValueFrom(metrics.pipe(filter(({ members }) => isReached(members))));
    const { members } = await until(({ a, b }) => b?.connection === "live" && typeof a?.problem === "string");
    expect(members).toMatchObject({
      a: { metrics: null, problem: expect.stringContaining("leads to another cluster") },
      b: { metrics: { runId: metricsOf(clusters.far, "b").runId } },
    });
    clusters.routes.set("tunnel", defined(clusters.near.get("b")));
    await until(({ a }) => a?.metrics?.runId === metricsOf(clusters.near).runId);
  });
});

it("addresses of the same cluster are used", async () => {
  clusters.reset(clusters.far);
  const { out } = await run("status", [], { json: true });
  expect(JSON.parse(out)).toMatchObject(["a", "b", "c"].map((id) => ({ id, reachable: true })));
});

describe("beside a leader of an earlier release", () => {
  /** Lets the leader give `answer` to the requests that match, and answer all others as usual. */
  function letLeaderAnswer(request: RegExp, status: number, answer: object): void {
    clusters.reset(clusters.far);
    const site = defined(clusters.far.get("a"));
    const handler: Site["handler"] = (incoming, outgoing) => {
      if (request.test(incoming.url ?? "")) outgoing.writeHead(status).end(JSON.stringify(answer));
      else site.handler(incoming, outgoing);
    };
    clusters.routes.set("a", { ...site, handler });
  }

  const withoutHistory = (): void => letLeaderAnswer(/^\/discovery/, 200, { node: "a", wallTime: 0, members: {} });
  const withoutProblems = (): void =>
    letLeaderAnswer(/^\/metrics/, 200, { ...metricsOf(clusters.far), problems: undefined, application: undefined });
  const withoutNames = (): void =>
    letLeaderAnswer(/[?&]node=/, 400, {
      error: { code: "bad_parameter", message: 'unknown parameter "node"; this resource takes none' },
    });
  const reason = "it runs an earlier release of rxraft";

  it.each([
    ["metrics lack fields", withoutProblems],
    ["discovery names no history", withoutHistory],
  ])("`status` shows it as not reachable if its %s, and says what to do", async (_, arrange) => {
    arrange();
    const { code, out } = await run("status", [], { json: true });
    const clusterProblems = [{ subject: "a", nextStep: "Start a with this release of rxraft." }];
    expect([code, JSON.parse(out)]).toMatchObject([
      0,
      [
        { id: "a", role: "leader", reachable: false, error: reason, clusterProblems },
        { id: "b", reachable: true },
        { id: "c", reachable: true },
      ],
    ]);
  });

  it("`backup` takes none from it, and says what to do", async () => {
    withoutProblems();
    expect(await run("backup", ["-"], { timeoutS: 600 })).toMatchObject({
      code: 1,
      error: expect.stringContaining("a runs an earlier release; use the rxraft of that release"),
    });
  });

  describe.each([
    ["names no history", withoutHistory, "moved:2"],
    ["refuses a request that names it", withoutNames, "moved:3"],
  ])("that %s", (_, arrange, address) => {
    beforeEach(arrange);

    it("a follower forwards a change of the members", async () => {
      expect(await run("member set-address", ["c", address], { timeoutS: 600 })).toMatchObject({ code: 0 });
      expect(metricsOf(clusters.far).membership.effective.nodes["c"]?.address).toBe(address);
    });

    it("a watch gives the reason", async () => {
      const { metrics } = watchCluster(clusters.tunnel);
      const told = metrics.pipe(filter(({ members }) => typeof members["a"]?.problem === "string"));
      expect((await firstValueFrom(told)).members["a"]).toEqual({
        connection: "stale",
        problem: reason,
        metrics: null,
      });
    });
  });
});

it.each([
  [{ clusterId: "one", history: 1 }, { clusterId: "one", history: 1 }, true],
  [{ clusterId: "one", history: 1 }, { clusterId: "two", history: 1 }, false],
  [{ clusterId: "one", history: 1 }, { history: 1 }, true],
  [{ clusterId: "one", history: 1 }, { clusterId: "one", history: 0 }, true],
  [{ clusterId: "one", history: 1 }, { clusterId: "two", history: 0 }, false],
  [{ clusterId: "one", history: 0 }, { clusterId: "one", history: 1 }, false],
  [null, { clusterId: "one", history: 1 }, false],
])("a given %j vouches for a learned %j: %s", async (given, learned, isVouched) => {
  const addresses = new LearnedAddresses(["given"], async (endpoint) => {
    const identity = endpoint === "given" ? given : learned;
    return { status: identity === null ? 502 : 200, headers: {}, body: Buffer.from(JSON.stringify(identity)) };
  });
  expect(
    await addresses.check("learned", 1_000).then(
      () => true,
      () => false,
    ),
  ).toBe(isVouched);
});

it("`set-address` works through a follower if no listed address answers any more", async () => {
  for (const id of "abc") clusters.routes.delete(id);
  const flags = { http: clusters.urls.get("a"), timeoutS: 600 };
  expect(await run("member set-address", ["a", "moved:1"], flags)).toMatchObject({ code: 0 });
  expect(metricsOf(clusters.far).membership.effective.nodes["a"]?.address).toBe("moved:1");
});
