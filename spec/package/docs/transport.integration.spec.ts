/** Runs `httpTransport` of docs/watch/transport.md, as it is written there. */
import { createRequire } from "node:module";
import { compileFunction } from "node:vm";
import { transformSync } from "esbuild";
import * as rxraft from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { ListMachine } from "../../support/list-machine.js";
import { reservePorts } from "../../support/ports.js";
import { readDocuments } from "./markdown.js";

const { createRaftNode, MemoryDisk, MemoryStorage, waitFor } = rxraft;
const page = defined(readDocuments().find(({ path }) => path === "docs/watch/transport.md"));
const { code } = transformSync(defined(page.blocks[0]).code, { loader: "ts", format: "cjs" });
const load = compileFunction(`${code}; return httpTransport`, ["require"], {
  contextExtensions: [globalThis],
}) as (require: (name: string) => unknown) => (address: string) => rxraft.Transport;
const httpTransport = load((name) => (name === "rxraft" ? rxraft : createRequire(__filename)(name)));

const PATIENCE = { timeoutMs: 30_000 };

async function openCluster() {
  const ports = await reservePorts(3);
  const peers = Object.fromEntries(["a", "b", "c"].map((id, i) => [id, `127.0.0.1:${ports[i]}`]));
  const disks = new Map(Object.keys(peers).map((id) => [id, new MemoryDisk()]));
  const nodes = new Map<string, rxraft.RaftNode<string, number, string, string[]>>();
  async function start(id: string): Promise<void> {
    const node = createRaftNode({
      id,
      peers,
      storage: new MemoryStorage(disks.get(id)),
      transport: httpTransport(defined(peers[id])),
      stateMachine: new ListMachine(),
    });
    nodes.set(id, node);
    await node.start();
  }
  for (const id of disks.keys()) await start(id);
  return {
    start,
    node: (id: string) => defined(nodes.get(id)),
    url: (id: string) => `http://${peers[id]}`,
    [Symbol.asyncDispose]: async () => void (await Promise.all([...nodes.values()].map((node) => node.stop()))),
  };
}

describe("the manual's transport", () => {
  it("reports a stopped leader as down and then as up, and lets it catch up", async () => {
    await using cluster = await openCluster();
    const { leaderId } = await waitFor(cluster.node("a"), (metrics) => metrics.leaderId !== null, PATIENCE);
    const first = defined(leaderId);
    const others = ["a", "b", "c"].filter((id) => id !== first).map(cluster.node);
    await cluster.node(first).propose("before");

    await cluster.node(first).stop();
    for (const node of others)
      await waitFor(
        node,
        (metrics) => first in metrics.unreachable && ![null, first].includes(metrics.leaderId),
        PATIENCE,
      );
    await defined(others[0]).propose("meanwhile");

    await cluster.start(first);
    for (const node of others) await waitFor(node, ({ unreachable }) => !(first in unreachable), PATIENCE);
    await waitFor(cluster.node(first), (metrics) => metrics.leaderId !== null, PATIENCE);
    expect(await cluster.node(first).read("all")).toEqual(["before", "meanwhile"]);
  });

  it("refuses another cluster, and bytes that it can't decode", async () => {
    await using cluster = await openCluster();
    const post = async (path: string) => (await fetch(cluster.url("a") + path, { method: "POST", body: "{}" })).status;
    expect([await post("/other"), await post("/rxraft")]).toEqual([400, 400]);
  });
});
