import { rmSync } from "node:fs";
import { join } from "node:path";
import { findFree } from "../../lib/cli/cluster.js";
import { openKvServer } from "../../lib/cli/kv-service/kv-server.js";
import { ClientFixture } from "../support/client-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { long } from "../support/long.js";
import { RxraftCommand } from "../support/rxraft-command.js";

const root = temporaryDirectory();
afterAll(() => rmSync(root, { recursive: true, force: true }));

describe("rxraft init", () => {
  it("founds the cluster of `serve --founding manual`, and changes nothing the second time", async () => {
    const [rxraft, client, [port = 0]] = [new RxraftCommand(), new ClientFixture(), await findFree(1)];
    try {
      const flags =
        `serve --id a --peers a=127.0.0.1:${port} --http 127.0.0.1:0 --founding manual --trust-loopback`.split(" ");
      const node = rxraft.run(...flags, "--data", join(root, "served"));
      const [, url = ""] = await node.printed(/"http":"(http:.*?)"/);
      expect(await client.run("init", [], [url])).toMatchObject({ code: 0, out: "a has founded the cluster\n" });
      expect((await client.run("init", [], [url])).out).toContain("a belongs to a cluster already");
    } finally {
      client.close();
      rxraft.dispose();
    }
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
