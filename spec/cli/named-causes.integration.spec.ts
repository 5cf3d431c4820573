import { randomBytes } from "node:crypto";
import { openKvServer } from "../../lib/cli/kv-service/kv-server.js";
import { startError } from "../../lib/cli/lock-commands.js";
import { waitFor } from "../../lib/index.js";
import { ClientFixture } from "../support/client-fixture.js";
import { defined } from "../support/defined.js";
import { KvCluster } from "../support/kv-cluster.js";
import { long } from "../support/long.js";

let fixture: ClientFixture;
const clusters: KvCluster[] = [];

async function open(ids: string): Promise<KvCluster> {
  const cluster = await KvCluster.open(ids);
  clusters.push(cluster);
  return cluster;
}

beforeEach(() => (fixture = new ClientFixture()));
afterEach(async () => {
  fixture.close();
  await Promise.all(clusters.splice(0).map((cluster) => cluster.close()));
});

describe("member add --wait", () => {
  /** The command's time is up as soon as the leader knows what is wrong. */
  async function add(cluster: KvCluster, address: string, isKnown: () => boolean): Promise<unknown> {
    let now = 0;
    fixture.now = () => now;
    fixture.onNote = () => void (now += isKnown() ? 600_000 : 0);
    return fixture.run("member add", ["b", address], [cluster.url()], { wait: true });
  }

  it("says that the node has a cluster of its own", async () => {
    const [ours, other] = [await open("a"), await open("b")];
    const { metrics } = ours.server().node;
    const { address } = defined(other.peers["b"]);
    expect(await add(ours, address, () => metrics.value.counters.messagesRejected > 0)).toMatchObject({
      code: 3,
      error: expect.stringMatching(/the leader a has refused it: .*different clusters/),
    });
  });

  it("says that the leader can't connect to the node", async () => {
    const [ours, other] = [await open("a"), await open("c")];
    const { metrics } = ours.server().node;
    const { address } = defined(other.peers["c"]);
    expect(await add(ours, address, () => "b" in metrics.value.unreachable)).toMatchObject({
      code: 3,
      error: expect.stringContaining(
        "can't connect to it (refused by the peer: meant for another node); check that it runs, and its address and cluster id",
      ),
    });
  });

  it("names credentials after a failed handshake", async () => {
    const ours = await open("a");
    const other = await KvCluster.open(
      "b",
      {},
      {
        b: (options, http) => openKvServer({ ...options, secret: randomBytes(32).toString("hex") }, http),
      },
    );
    clusters.push(other);
    const { metrics } = ours.server().node;
    const { address } = defined(other.peers["b"]);
    expect(await add(ours, address, () => "b" in metrics.value.unreachable)).toMatchObject({
      code: 3,
      error: expect.stringContaining("check that it runs, and the secrets or certificates of both"),
    });
  });
});

long(it)("a member that was removed while it was down says so in /readyz, in status and to callers", async () => {
  const cluster = await open("abc");
  const { node } = cluster.server("a");
  await cluster.server("c").stop();
  await waitFor(node, ({ leaderId }) => leaderId === "a" || leaderId === "b");
  expect(await fixture.run("member remove", ["c"], [cluster.url("a")])).toMatchObject({ code: 0 });
  await cluster.start("c");
  await waitFor(cluster.server("c").node, ({ isRemoved }) => isRemoved);

  for (const [method, path] of [
    ["GET", "/readyz"],
    ["GET", "/kv/k"],
    ["POST", "/step-down"],
  ] as const) {
    const reply = await fetch(cluster.url("c") + path, { method });
    expect([path, reply.status, await reply.text()]).toEqual([path, 503, expect.stringContaining("has removed")]);
  }
  expect((await fixture.run("status", [], [cluster.url("c")])).out).toMatch(/^c +removed /m);
});

it.each([
  ["npm", "ENOENT", 127],
  ["npm.cmd", "EINVAL", 126],
])("on Windows, lock says that %s needs a shell", (file, code, exitCode) => {
  expect(startError(file, Object.assign(new Error(code), { code }), "win32")).toMatchObject({
    exitCode,
    message: expect.stringContaining(`-- cmd /c ${file}`),
  });
});
