import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { restore } from "../../lib/cli/recovery-commands.js";
import { cronCoordinator } from "../../lib/index.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { openKvServer } from "../../lib/cli/kv-service/kv-server.js";
import { ClientFixture } from "../support/client-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { KvCluster } from "../support/kv-cluster.js";
import { long } from "../support/long.js";
import { ageBackup } from "../support/old-backup.js";

const fixture = new ClientFixture();
const root = temporaryDirectory();
const backupOfFormat0 = join(root, "empty backup");
let cluster: KvCluster;

beforeAll(async () => {
  cluster = await KvCluster.open("a");
  await fixture.run("backup", [backupOfFormat0], [cluster.url()]);
  ageBackup(backupOfFormat0);
  const store = await cluster.connect();
  await store.lock("invoice/42", { ttlMs: 90_000 });
  await cronCoordinator(store).shouldRun("report:2020-01-01T00:00:00.000Z");
});
afterAll(async () => {
  fixture.close();
  await cluster.close();
  rmSync(root, { recursive: true });
});

it("`locks` lists the locks at an opsHandler", async () => {
  const server = createServer(opsHandler(cluster.server().node, { authorize: () => "read" })).listen(0, "127.0.0.1");
  await once(server, "listening");
  const result = await fixture.run("locks", [], [`127.0.0.1:${(server.address() as AddressInfo).port}`]);
  server.close().closeAllConnections();
  expect(result).toMatchObject({ code: 0, out: expect.stringMatching(/invoice\/42 .* 90 s/) });
});

it("`reset-schedule` says when the schedule goes on, or that there is none", async () => {
  const reset = (name: string) => fixture.run("reset-schedule", [name], [cluster.url()]);
  expect(await reset("node-cron/report")).toMatchObject({
    code: 0,
    out: expect.stringContaining("first slot after 2"),
  });
  expect(await reset("report")).toMatchObject({ code: 1, error: expect.stringContaining("node-cron/<name>") });
});

it("`restore` prints the clusterId, and both it and a node with another one point to --cluster-id", async () => {
  const [dataDir, lines] = [join(root, "named"), [] as string[]];
  const terminal = { line: (text: string) => lines.push(text) };
  const flags = { id: "a", peers: { a: { address: "127.0.0.1:1", http: null } }, clusterId: "rxraft", yes: true };
  await restore(backupOfFormat0, { ...flags, data: dataDir }, { terminal, notes: terminal } as never);
  expect(lines.filter((line) => /clusterId.* "rxraft".*--cluster-id/.test(line))).toHaveLength(2);

  const http = { host: "127.0.0.1", port: 0 };
  await expect(openKvServer({ id: "a", clusterId: "orders", listen: "127.0.0.1:0", http, dataDir })).rejects.toThrow(
    "restore into an empty one with --cluster-id orders",
  );
});

it("`restore` says how long no lock is granted", async () => {
  const [file, lines] = [join(root, "backup"), [] as string[]];
  await fixture.run("backup", [file], [cluster.url()]);
  const terminal = { line: (text: string) => lines.push(text) };
  const flags = { id: "a", peers: { a: { address: "127.0.0.1:1", http: null } }, clusterId: "c", yes: true };
  for (const [name, more] of Object.entries({ usual: {}, short: { lockWaitS: 2 } }))
    await restore(file, { ...flags, ...more, data: join(root, name) }, { terminal, notes: terminal } as never);
  expect(lines.join("\n").match(/(?<=No lock is granted for )\d+ s/g)).toEqual(["90 s", "2 s"]);
});

long(it)("`reset-schedule` needs no upgrade after the restore of a backup without a format", async () => {
  const [terminal, dataDir] = [{ line: () => undefined }, join(root, "old")];
  const flags = { id: "a", peers: { a: { address: "127.0.0.1:1", http: null } }, clusterId: "c", yes: true };
  await restore(backupOfFormat0, { ...flags, data: dataDir }, { terminal, notes: terminal } as never);
  const http = { host: "127.0.0.1", port: 0 };
  const server = await openKvServer({ id: "a", clusterId: "c", listen: "127.0.0.1:0", http, dataDir });
  const result = await fixture.run("reset-schedule", ["report"], [`127.0.0.1:${server.http.port}`]);
  await server.stop();
  // The backup has no schedule.
  expect(result).toMatchObject({ code: 1, error: expect.stringContaining("node-cron/<name>") });
});
