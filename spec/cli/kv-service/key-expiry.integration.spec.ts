import { once } from "node:events";
import { connect } from "node:net";
import { systemClock } from "../../../lib/base/ports.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { KV_LIMITS, KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import { openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import { Quota } from "../../../lib/cli/kv-service/quota.js";
import { markOf, WatchCursor } from "../../../lib/cli/kv-service/watch-cursor.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { eventually } from "../../support/eventually.js";
import { ask } from "../../support/http-request.js";
import { KeyWatcher } from "../../support/key-watcher.js";
import { KvCluster } from "../../support/kv-cluster.js";
import { long } from "../../support/long.js";

const HOUR_MS = 3_600_000;
const value = Uint8Array.of(1);

describe("the machine's keys with a TTL", () => {
  let machine: KvMachine;
  let index: number;
  const stamp = (clusterTime: number) => ({ format: 3, clusterTime, randomSeed: 0 });
  const apply = (command: object) => machine.apply([{ index: ++index, term: 1, command: command as never }])[0];
  const put = (key: string, time: number, ttlMs: number, more = {}) =>
    apply({ type: "put", key, value, ttlMs, ...stamp(time), ...more });
  const fire = (time: number, limit = 10) => apply({ type: "fire", limit, ...stamp(time) });
  const keys = () => Array.from(machine.entries("", ""), ([key]) => key);
  const snapshot = async () => {
    const chunks = [];
    for await (const chunk of machine.snapshot()) chunks.push(chunk);
    return Buffer.concat(chunks);
  };
  const restored = async (bytes: Uint8Array) => {
    const other = new KvMachine();
    await other.restore(
      (async function* () {
        yield bytes;
      })(),
    );
    return other;
  };
  beforeEach(() => {
    [machine, index] = [new KvMachine(), 0];
  });

  it("expire at their time, not before, and give their room back", () => {
    expect(put("a", 1_000, 500)).toEqual({ type: "stored", revision: 1, created: true, expiresAt: 1_500 });
    fire(1_499);
    expect([keys(), machine.index, machine.footprint]).toEqual([["a"], 1, 2 + 512 + 384]);
    fire(1_500);
    expect([keys(), machine.index, machine.footprint]).toEqual([[], 3, 0]);
  });

  it("lose their TTL with every write that takes effect", () => {
    for (const key of ["renewed", "kept", "deleted", "refused"]) put(key, 1_000, 500);
    put("renewed", 1_400, 500);
    apply({ type: "put", key: "kept", value });
    apply({ type: "delete", key: "deleted" });
    apply({ type: "put", key: "deleted", value });
    put("refused", 1_400, 500, { expect: "absent" });
    fire(1_899);
    expect(keys()).toEqual(["deleted", "kept", "renewed"]);
    fire(HOUR_MS);
    expect(keys()).toEqual(["deleted", "kept"]);
  });

  it("count from the greatest stamp so far", () => {
    fire(5_000);
    expect(put("a", 1_000, 500)).toMatchObject({ expiresAt: 5_500 });
  });

  it.each([{ ttlMs: 0 }, { ttlMs: 0.5 }, { ttlMs: KV_LIMITS.maxTtlMs + 1 }, { ttlMs: "5" }, { clusterTime: null }])(
    "refuse %j",
    (wrong) => {
      expect(put("a", 1_000, 500, wrong)).toMatchObject({ type: "refused" });
      expect([keys(), machine.now]).toEqual([[], 0]);
    },
  );

  it("don't exist below format 3, in an entry or in a snapshot", async () => {
    expect(put("a", 1_000, 500, { format: undefined })).toEqual({ type: "stored", revision: 1, created: true });
    expect((await snapshot()).readUInt32BE(4)).toBe(1);
  });

  it("keep their times and their order in a snapshot of version 3", async () => {
    for (const key of ["c", "a", "b"]) put(key, 1_000, 500);
    const [bytes, { footprint }, page] = [await snapshot(), machine, machine.comparable()];
    machine = await restored(bytes);
    expect([bytes.readUInt32BE(4), await snapshot(), machine.footprint]).toEqual([3, bytes, footprint]);
    expect(machine.comparable()).toEqual(page);
    expect(put("d", 0, 600)).toMatchObject({ expiresAt: 1_600 });
    fire(1_500, 2);
    expect(keys()).toEqual(["b", "d"]);
    machine.reset();
    expect([machine.now, machine.footprint]).toEqual([0, 0]);
  });

  it("show their time to the comparison of the members", () => {
    put("a", 1_000, 500);
    expect(machine.comparable()).toMatchObject({ data: { a: { expiresAt: 1_500 } } });
  });

  it("need room in the quota for their timer", () => {
    apply({ type: "put", key: "a", value });
    const quota = new Quota(machine, machine.footprint + 383);
    expect(quota.reserve("a", value)).toBe(0);
    expect(() => quota.reserve("a", value, true)).toThrow("this put needs 384 more");
  });

  it("let a watcher resume between two that one entry has ended", () => {
    for (const key of ["a", "b", "c"]) put(key, 1_000, 500);
    const first = new WatchCursor(machine, 1, "", null);
    expect([...first.events()]).toHaveLength(5);
    fire(1_500);
    expect(first.events().next().value).toEqual({ type: "expire", key: "a", revision: 4 });
    const rest = [...new WatchCursor(machine, 1, "", markOf(first.id)).events()];
    expect(rest).toEqual(["b", "c"].map((key) => ({ type: "expire", key, revision: 4 })));
  });
});

describe("PUT /kv/<key>?ttlMs=", () => {
  let cluster: KvCluster;
  const watcher = new KeyWatcher("");
  const put = (id: string, path: string) => ask(`${cluster.url(id)}/kv/${path}`, { method: "PUT", body: "v" });
  const expiryOf = async (id: string, path: string): Promise<number> =>
    (JSON.parse((await put(id, path)).slice("201 ".length)) as { expiresAt: number }).expiresAt;
  const watch = async (id: string) => {
    [watcher.messages.length, watcher.lastEventId] = [0, ""];
    expect(await watcher.connect(cluster.url(id))).toBe(200);
    await watcher.saw("listed");
  };
  afterEach(async () => {
    watcher.close();
    await cluster.close();
  });

  long(it)("ends a key on time, although the leader's clock is eight hours ahead", async () => {
    const clock = { ...systemClock, wallTime: () => Date.now() + 8 * HOUR_MS };
    const a: typeof openKvServer = (options, http) => openKvServer({ ...options, clock } as never, http);
    cluster = await KvCluster.open("abc", {}, { a });
    const { node } = cluster.server();
    if (node.metrics.value.role !== "leader") await node.transferLeadership("a");
    await watch("c");
    const before = Date.now();
    const hour = await expiryOf("b", `hour?ttlMs=${HOUR_MS}`);
    const soon = await expiryOf("a", "soon?ttlMs=100");
    expect([hour - HOUR_MS - before, soon - before].map((ms) => Math.abs(ms) < HOUR_MS)).toEqual([true, true]);
    await watcher.saw("expire soon");
    expect(Date.now()).toBeGreaterThanOrEqual(soon);
    expect(watcher.copy).toEqual([expect.objectContaining({ key: "hour", expiresAt: hour })]);
    expect(watcher.copy).toEqual(await watcher.listingAt(cluster.url("b")));
  });

  it.each(["the log", "a snapshot", "a backup"])("goes on from %s", async (source) => {
    cluster = await KvCluster.open("a");
    const expiresAt = await expiryOf("a", `hour?ttlMs=${HOUR_MS}`);
    await put("a", "minute?ttlMs=60000");
    if (source === "a snapshot") await cluster.server().node.takeSnapshot();
    if (source === "a backup") {
      await saveBackup(cluster.server().node, cluster.pathOf("backup"));
      await cluster.beginHistory(cluster.pathOf("backup"));
    }
    await cluster.server().stop();
    const clock = { ...systemClock, wallTime: () => Date.now() + 61_000 };
    await cluster.start("a", (options, http) => openKvServer({ ...options, clock } as never, http));
    await eventually(() => cluster.server().node.metrics.value.leaderId !== null);
    await watch("a");
    await eventually(() => watcher.copy.length === 1);
    expect(watcher.copy).toMatchObject([{ key: "hour", expiresAt }]);
  });

  it("refuses a wrong TTL, and a TTL on a DELETE", async () => {
    cluster = await KvCluster.open("a");
    for (const ttl of ["", "0", "-1", "1.5", "1e3", KV_LIMITS.maxTtlMs + 1])
      expect(await put("a", `k?ttlMs=${ttl}`)).toMatch(/^400 .*an integer from 1 to 315360000000/);
    expect(await put("a", "k?ttl=5")).toMatch(/^400 .*ttlMs/);
    expect(await put("a", `k?ttlMs=${KV_LIMITS.maxTtlMs}`)).toMatch(/^201 /);
    expect(await ask(`${cluster.url()}/kv/k?ttlMs=5`, { method: "DELETE" })).toMatch(/^400 /);
  });

  long(it)("is not overtaken by the next write of its connection while it waits for the time", async () => {
    cluster = await KvCluster.open("ab");
    const socket = connect(cluster.server().http.port, "127.0.0.1");
    const head = "HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n";
    socket.write(`PUT /kv/k?ttlMs=60000 ${head}\r\nDELETE /kv/k ${head}Connection: close\r\n\r\n`);
    let answers = "";
    await once(
      socket.on("data", (chunk) => (answers += String(chunk))),
      "close",
    );
    expect(answers.match(/(?<=HTTP\/1.1 )\d+/g)).toEqual(["201", "204"]);
  });

  it("is what `rxraft put --ttl-s` sends", async () => {
    cluster = await KvCluster.open("a");
    const command = new ClientFixture();
    const before = Date.now();
    const { out } = await command.run("put", ["k", "v"], [cluster.url()], { ttlS: 3_600, json: true });
    command.close();
    expect(Math.round(((JSON.parse(out) as { expiresAt: number }).expiresAt - before) / HOUR_MS)).toBe(1);
  });
});
