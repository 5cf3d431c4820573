import { Random } from "../../../lib/core/random.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { defined } from "../../support/defined.js";
import { eventually } from "../../support/eventually.js";
import { ask } from "../../support/http-request.js";
import { KeyWatcher } from "../../support/key-watcher.js";
import { KvCluster } from "../../support/kv-cluster.js";
import { SEED } from "../../support/seed.js";

const IDS = ["a", "b", "c"];

/** The seed chooses the writes and the order of the faults. The nodes, their disks and their sockets are real. */
describe.each([SEED, SEED + 1, SEED + 2])("watchers of a cluster, with seed %d", (seed) => {
  const random = new Random(seed);
  const watchers = ["values=base64", "prefix=k1&values=base64", ""].map((query) => new KeyWatcher(query));
  let cluster: KvCluster;
  const anyOf = <T>(items: readonly T[]): T => defined(items[random.below(items.length)]);
  const write = async (count: number, ids = IDS, bytes = 20): Promise<void> => {
    for (let i = 0; i < count; i += 1) {
      await eventually(() => ids.every((id) => ids.includes(cluster.server(id).node.metrics.value.leaderId ?? "")));
      const body = String(random.next()).padEnd(bytes);
      const call = bytes === 20 && random.below(4) === 0 ? { method: "DELETE" } : { method: "PUT", body };
      await ask(`${cluster.url(anyOf(ids))}/kv/k${random.below(20)}`, call); // the outcome may be any
    }
  };
  const reconnect = async (watcher: KeyWatcher): Promise<void> => {
    while (!watcher.isConnected) await watcher.connect(cluster.url(anyOf(IDS)));
  };
  const whileDown = async (work: (others: string[]) => Promise<void>): Promise<string> => {
    const id = anyOf(IDS);
    await cluster.server(id).stop();
    await work(IDS.filter((other) => other !== id));
    await cluster.start(id);
    return id;
  };
  const faults: (() => Promise<unknown>)[] = [
    () => whileDown((others) => write(10, others)),
    async function installSnapshot() {
      const id = await whileDown(async (others) => {
        await write(10, others);
        for (const { node } of others.map((other) => cluster.server(other)))
          node.compactLog((await node.takeSnapshot()).last.index);
      });
      await eventually(() => cluster.server(id).node.metrics.value.counters.snapshotsReceived > 0);
    },
    async function move() {
      for (const watcher of watchers) await Promise.all([write(5), watcher.connect(cluster.url(anyOf(IDS)))]);
    },
    async function readSlowly() {
      for (const watcher of watchers) watcher.response?.pause();
      await write(30, IDS, 1 << 20);
      for (const watcher of watchers) watcher.response?.resume();
    },
    async function restore() {
      await saveBackup(cluster.server().node, cluster.pathOf("backup"));
      await write(10);
      await cluster.beginHistory(cluster.pathOf("backup"));
    },
    async function recover() {
      await cluster.server("a").stop();
      await write(10, ["b", "c"]);
      await cluster.beginHistory();
    },
  ];
  afterEach(async () => {
    for (const watcher of watchers) watcher.close();
    await cluster.close();
  });

  it("have a copy that equals a listing after each fault", async () => {
    cluster = await KvCluster.open("abc");
    for (let round = 0; faults.length > 0; round += 1) {
      for (const watcher of watchers) await reconnect(watcher);
      await write(10);
      await defined(faults.splice(random.below(faults.length), 1)[0])();
      await write(5);
      const last = `k1-round-${round}`;
      expect(await ask(`${cluster.url()}/kv/${last}`, { method: "PUT" })).toMatch(/^201 /);
      for (const watcher of watchers) {
        const isDone = (): boolean => watcher.isListed && watcher.copy.some(({ key }) => key === last);
        while (!isDone()) {
          await reconnect(watcher);
          await eventually(() => isDone() || !watcher.isConnected);
        }
        expect(JSON.stringify(watcher.copy) === JSON.stringify(await watcher.listingAt(cluster.url()))).toBe(true);
      }
    }
  });
});
