import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { bearerTokens, opsHandler } from "../../../lib/ops/http/index.js";
import { defined } from "../../support/defined.js";
import { ask, begin } from "../../support/http-request.js";
import { MemoryCluster } from "../../support/memory-cluster.js";
import { NOTES, ServedCluster, SHOUTED_NOTES } from "./served-cluster.js";
import { eventually } from "../../support/eventually.js";

let served: ServedCluster;
afterEach(() => served.close());

const post = (body?: unknown) => ({ method: "POST", body: body === undefined ? "" : JSON.stringify(body) });
const compareAt = (id: string, call: object = post()) => served.during(ask(`${served.url(id)}/compare`, call));

describe("POST /compare", () => {
  it.each(["a", "b", "c"])("on %s has the verdict and the differing values", async (id) => {
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES });
    expect(await compareAt(id)).toMatch(/^200 .*"verdict":"equal".*"values":\{\}/);
    await served.stores.dispatch(["ann", "hi"]);
    expect(JSON.parse((await compareAt(id)).slice(4))).toMatchObject({
      node: id,
      comparison: {
        verdict: "differ",
        difference: { path: "state.ann", groups: [["a", "b"], ["c"]] },
        outvoted: ["c"],
      },
      values: { a: '"hi"', c: '"hi!"' },
    });
  });

  it("asks the node to which a wrapper leads now", async () => {
    served = await ServedCluster.open(NOTES);
    let current = served.stores.store("a").node;
    const wrapper = new Proxy(current, { get: (_, name) => Reflect.get(current, name) as unknown });
    await served.serve("wrapped", opsHandler(wrapper, { authorize: () => "admin" }));
    await served.during(current.stop());
    current = served.stores.store("b").node;
    expect(await compareAt("wrapped")).toMatch(/^200 .*"node":"b"/);
  });

  it("shows values only to administrators, and the public routes show no path", async () => {
    const tokens = { read: "read-0123456789abcdef", write: "write-0123456789abcdef", admin: "admin-0123456789abcdef" };
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES }, { authorize: bearerTokens(tokens) });
    await served.stores.dispatch(["private-key", "private-value"]);
    expect(await compareAt("a")).toMatch(/^401 /);
    for (const token of [tokens.read, tokens.write])
      expect(await compareAt("a", { ...post(), token })).toMatch(/^403 /);
    expect(await compareAt("a", { token: tokens.read })).toMatch(/^405 /);
    expect(await compareAt("a", { ...post(), token: tokens.admin })).toContain("private-value");
    const forReaders = await ask(`${served.url("c")}/metrics.json`, { token: tokens.read });
    expect([forReaders.includes("private-key"), forReaders.includes("private-value")]).toEqual([true, false]);
    for (const path of ["/metrics", "/healthz", "/readyz"])
      expect(await served.during(ask(served.url("c") + path))).not.toContain("private");
  });

  it("refuses a wrong time limit", async () => {
    served = await ServedCluster.open(NOTES);
    for (const timeoutMs of [0, 1.5, "1", 1e12])
      expect(await compareAt("a", post({ timeoutMs }))).toMatch(/^400 .*timeoutMs is .*a whole number from 1 to/);
  });

  it("says why it has reached its time limit", async () => {
    served = await ServedCluster.open(NOTES);
    served.stores.network.isolate("b");
    await served.stores.settle();
    expect(await compareAt("b", post({ timeoutMs: 70 }))).toMatch(/^504 .*within 70 ms: .*no leader/);
  });

  it("says that members with `compare: false` are not compared", async () => {
    served = await ServedCluster.open({ ...NOTES, node: { compare: false } });
    expect(await compareAt("b")).toMatch(/^200 .*"verdict":"unchecked".*"a":"compare is false"/);
  });

  it("says that a state machine without `comparable` compares nothing", async () => {
    served = await ServedCluster.open(NOTES);
    const lists = await MemoryCluster.started();
    await served.serve("list", opsHandler(lists.node("a"), { authorize: () => "admin" }));
    expect(await compareAt("list")).toMatch(/^409 .*"not_comparable".*has no method comparable\(\)/);
    await lists.stop();
  });

  // The members' clock stands still until the test moves it, so the check takes as long as the test likes.
  describe("that takes long", () => {
    it("turns off the server's idle timeout", async () => {
      served = await ServedCluster.open(NOTES);
      served.stores.network.setFaults({ delayMs: [5, 5] });
      const server = defined(served.servers.get("b")).setTimeout(60_000);
      const answer = ask(`${served.url("b")}/compare`, post());
      const [{ socket }] = (await once(server, "request")) as [IncomingMessage];
      await eventually(() => socket.timeout === 0);
      expect(await served.during(answer)).toMatch(/^200 .*"verdict":"equal"/);
    });

    it.each([
      [60_000, { comparison: { verdict: "equal" } }],
      [3, { error: { code: "timeout" } }],
    ])("sends line breaks for the proxies, and with a limit of %i ms then %j", async (timeoutMs, expected) => {
      served = await ServedCluster.open(NOTES, {}, { limits: { heartbeatMs: 1 } });
      served.stores.network.setFaults({ delayMs: [5, 5] });
      const response = await begin(`${served.url("b")}/compare`, post({ timeoutMs }));
      const body = await served.during(text(response));
      expect([response.statusCode, response.headers["content-type"], body[0]]).toEqual([200, "application/json", "\n"]);
      expect(JSON.parse(body)).toMatchObject(expected);
    });
  });
});
