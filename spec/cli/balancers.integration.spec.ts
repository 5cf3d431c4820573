import { rmSync } from "node:fs";
import { join } from "node:path";
import { distinct, filter, firstValueFrom, lastValueFrom, map, take, toArray } from "rxjs";
import { watchCluster } from "../../lib/remote/client/index.js";
import { balancedCluster } from "../support/balanced-cluster.js";
import { ClientFixture } from "../support/client-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ask } from "../support/http-request.js";
import { long } from "../support/long.js";

let command: ClientFixture;
beforeEach(() => (command = new ClientFixture()));
afterEach(() => command.close());

describe.each(["request", "connection"] as const)("behind a balancer that picks a node for each %s", (balances) => {
  it("pause and resume act on the named node alone", async () => {
    await using served = await balancedCluster(balances);
    for (const id of ["a", "c", "b"]) {
      expect(await command.run("pause", [id], [served.url])).toMatchObject({ code: 0 });
      expect(await served.paused()).toEqual([id]);
      await command.run("resume", [id], [served.url]);
    }
  });

  it("status and snapshot find all members, and transfer and backup the leader", async () => {
    await using served = await balancedCluster(balances);
    const run = async (name: string, args: string[] = [], flags = {}): Promise<unknown> => {
      const { code, error, out } = await command.run(name, args, [served.url], { ...flags, json: true });
      expect([code, error]).toEqual([0, null]);
      return JSON.parse(out);
    };
    expect(JSON.stringify(await run("status")).match(/"reachable":true/g)).toHaveLength(3);
    expect(await run("snapshot")).toMatchObject([{ node: "a" }, { node: "b" }, { node: "c" }]);
    const to = served.member.node.id === "b" ? "c" : "b";
    expect(await run("transfer", [], { to })).toMatchObject({ to });
    await Promise.all(served.cluster.members.map((member) => member.read()));
    const directory = temporaryDirectory();
    served.atEnd(() => rmSync(directory, { recursive: true }));
    expect(await run("backup", [join(directory, "backup")])).toMatchObject({ node: to });
  });
});

long(test)("watchCluster and rxraft events follow all members through a balancer", async () => {
  await using served = await balancedCluster();
  await served.member.dispatch("x");
  const senders = watchCluster(served.url, { since: "start" }).events.pipe(
    map(({ nodeId }) => nodeId),
    distinct(),
    take(3),
    toArray(),
  );
  expect((await lastValueFrom(senders)).sort()).toEqual(["a", "b", "c"]);
  command.onOutput = (out) => new Set(out.match(/"nodeId":"\w"/g)).size === 3 && command.interrupt.abort();
  const flags = { all: true, since: "start", json: true } as const;
  expect(await command.run("events", [], [served.url], flags)).toMatchObject({ code: 130, notes: [] });
});

test("a node refuses a request that names another", async () => {
  await using served = await balancedCluster();
  const pause = () => ask(`${served.url}/elections?node=b`, { method: "POST", body: '{"paused":true}' });
  expect(await pause()).toMatch(/^409 .*"wrong_node".*"node":"a"/);
  expect(await pause()).toMatch(/^200 /);
  expect(await served.paused()).toEqual(["b"]);
});

test("the first list of a watch has no problem, although the members' own addresses are out of reach", async () => {
  await using served = await balancedCluster();
  const lists = watchCluster(served.url).metrics.pipe(map(({ problems }) => problems));
  expect(await firstValueFrom(lists.pipe(filter(Boolean)))).toEqual([]);
});

test("a retry does not keep step with a round robin", async () => {
  await using served = await balancedCluster();
  served.handlers.fill((_, response) => response.writeHead(503).end('{"error":{"code":"no_leader","message":""}}'), 1);
  expect(await command.client([served.url]).anyNode("POST", "/snapshot")).toMatchObject({ status: 200 });
});
