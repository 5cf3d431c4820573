import { once } from "node:events";
import { rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { findFree } from "../../lib/cli/cluster.js";
import { openKvServer } from "../../lib/cli/kv-service/kv-server.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { long } from "../support/long.js";
import { MemoryCluster } from "../support/memory-cluster.js";
import { RxraftCommand } from "../support/rxraft-command.js";

const root = temporaryDirectory();
afterAll(() => rmSync(root, { recursive: true, force: true }));

describe("rxraft init", () => {
  it("founds the cluster of `serve --founding manual`, and fails the second time", async () => {
    const [rxraft, client, [port = 0]] = [new RxraftCommand(), new ClientFixture(), await findFree(1)];
    try {
      const flags =
        `serve --id a --peers a=127.0.0.1:${port} --http 127.0.0.1:0 --founding manual --trust-loopback`.split(" ");
      const node = rxraft.run(...flags, "--data", join(root, "served"));
      const [, url = ""] = await node.printed(/"http":"(http:.*?)"/);
      expect(await client.run("init", [], [url])).toMatchObject({ code: 0, out: "a has founded the cluster\n" });
      expect(await client.run("init", [], [url])).toMatchObject({
        code: 1,
        out: "a belongs to a cluster already; nothing has changed\n",
      });
    } finally {
      client.close();
      rxraft.dispose();
    }
  });

  /** Runs the command against the empty node a. `meanwhile` runs when its request arrives. */
  async function initWhile(cluster: MemoryCluster, meanwhile: () => Promise<unknown>): Promise<CommandResult> {
    const handler = opsHandler(cluster.node("a"), { authorize: () => "admin" });
    const server = createServer((request, response) => {
      void (request.url === "/init" ? meanwhile() : Promise.resolve()).then(() => handler(request, response));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const client = new ClientFixture();
    try {
      return await client.run("init", [], [`127.0.0.1:${(server.address() as AddressInfo).port}`]);
    } finally {
      client.close();
      server.close();
      await cluster.stop();
    }
  }

  it("succeeds if the cluster is founded during the command", async () => {
    const cluster = await MemoryCluster.started({ isFounded: false });
    const result = await initWhile(cluster, () => cluster.leader());
    expect(result).toMatchObject({ code: 0, out: expect.stringContaining("belongs to a cluster already") });
  });

  it("fails if the node has lost its disk, and rejoins its cluster during the command", async () => {
    const cluster = await MemoryCluster.started();
    cluster.empty("a");
    await cluster.start("a");
    expect(await initWhile(cluster, () => cluster.advance(10_000))).toMatchObject({ code: 1, error: null });
  });

  long(it)("finds the first founder among its endpoints, also if the nodes have threads of their own", async () => {
    const [a = 0, b = 0] = await findFree(2);
    const peers = { a: `127.0.0.1:${a}`, b: `127.0.0.1:${b}` };
    const options = {
      clusterId: "c",
      peers,
      founding: "manual",
      http: { host: "127.0.0.1", port: 0 },
      isolate: true,
    } as const;
    const servers = await Promise.all(
      ["b", "a"].map((id) => openKvServer({ ...options, id, dataDir: join(root, id) })),
    );
    const endpoints = servers.map(({ http }) => `127.0.0.1:${http.port}`);
    const client = new ClientFixture();
    try {
      const refusal = await fetch(`http://${endpoints[0] ?? ""}/init`, { method: "POST" });
      expect([refusal.status, await refusal.text()]).toEqual([421, expect.stringContaining("whose id sorts first")]);
      expect(await client.run("init", [], endpoints)).toMatchObject({ code: 0, out: "a has founded the cluster\n" });
    } finally {
      client.close();
      await Promise.all(servers.map((server) => server.stop()));
    }
  });
});
