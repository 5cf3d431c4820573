/** The events of the application with real disks, threads and HTTP. */
import { rmSync } from "node:fs";
import { firstValueFrom, mergeMap, take, toArray } from "rxjs";
import { findFree } from "../../lib/cli/cluster.js";
import { connect, watchCluster } from "../../lib/remote/client/index.js";
import { ofType, openReplicated, type RaftEvent, waitFor, whileLeader } from "../../lib/index.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { KvCluster } from "../support/kv-cluster.js";
import { long } from "../support/long.js";
import { authorize, ServedList, TOKENS } from "../support/served-store.js";

test.each([true, false])("a store with isolate: %s has them in its one stream, before NodeStopped", async (isolate) => {
  const [dataDir, [port]] = [temporaryDirectory(), await findFree(1)];
  const events: RaftEvent[] = [];
  const reporter = (event: RaftEvent): void => void events.push(event);
  const node = { id: "a", peers: { a: `127.0.0.1:${port}` }, dataDir, isolate, reporter };
  const store = await openReplicated({ node, reducer: (sum: number, n: number) => sum + n, initial: 0 });
  try {
    whileLeader(store, () => store.lock("job"));
    await waitFor(store, ({ application }) => application?.jobsFinished === 1);
  } finally {
    await store.stop();
    rmSync(dataDir, { recursive: true });
  }
  expect(events.map(({ seq }) => seq)).toEqual(events.map((_, i) => i + 1));
  expect(events.map(({ at }) => at)).toEqual(events.map(({ at }) => at).sort((a, b) => a - b));
  const story = events.flatMap((event): string[] => {
    if (event.type === "LocksChanged") return event.changes.map(({ change }) => change);
    if (event.type === "OwnLocksChanged") return event.changes.map(({ change }) => `own ${change}`);
    return /^(Job|NodeSt)/.test(event.type) ? [event.type] : [];
  });
  expect(story.slice(0, 5)).toEqual(["NodeStarted", "JobStarted", "granted", "own granted", "JobEnded"]);
  expect([story.slice(5, 7).sort(), story.slice(7)]).toEqual([["own released", "released"], ["NodeStopped"]]);
});

long(test)("the key-value service tells a watch of a holder that dies, and counts what it denies", async () => {
  const cluster = await KvCluster.open("a", { authorize });
  try {
    const { node } = cluster.server();
    const { events } = watchCluster([cluster.url()], { token: TOKENS.read, since: "start" });
    const changes = events.pipe(
      ofType("LocksChanged"),
      mergeMap(({ changes }) => changes),
      take(2),
      toArray(),
    );
    const url = `${cluster.url()}/store/locks/job?claim=0123456789abcdef&owner=curl&ttlMs=1000`;
    for (const token of ["wrong", TOKENS.read, TOKENS.write])
      await fetch(url, { method: "PUT", headers: { Authorization: `Bearer ${token}` } });
    expect(await firstValueFrom(events.pipe(ofType("LockExpired")))).toMatchObject({ name: "job", owner: "curl" });
    expect(await firstValueFrom(changes)).toMatchObject([{ change: "granted" }, { change: "expired" }]);
    expect(node.metrics.value.application).toMatchObject({
      locks: 0,
      locksExpired: 1,
      requestsDenied: { unauthorized: 1, forbidden: 1 },
    });
  } finally {
    await cluster.close();
  }
});

describe("storeHandler and connect", () => {
  test("a refused client is counted, and its reporter stays open for the next attempt", async () => {
    await using served = await ServedList.open();
    const { url } = await served.serve();
    const complete = jest.fn();
    await expect(connect(url, { token: "wrong", reporter: { complete } })).rejects.toMatchObject({
      name: "AccessError",
    });
    // A client that every member has refused asks once more.
    await waitFor(served.member, ({ application }) => application?.requestsDenied.unauthorized === 2);
    expect(complete).toHaveBeenCalledTimes(0);
    await (await served.connect(url, { reporter: { complete } })).stop();
    expect(complete).toHaveBeenCalledTimes(1);
  });

  test("the events have the store's name and the member's URL, but no token", async () => {
    await using served = await ServedList.open();
    const { url } = await served.serve();
    const events: RaftEvent[] = [];
    await served.connect(url, { name: "r1", reporter: (event) => void events.push(event) });
    expect(events).toMatchObject([{ type: "ConnectionChanged", seq: 1, nodeId: "r1", term: 0, member: url }]);
    expect(JSON.stringify(events)).not.toContain(TOKENS.write);
  });

  test("a reporter must be able to take events", async () => {
    await expect(connect("http://127.0.0.1:1", { reporter: "log" as never })).rejects.toThrow(
      /reporter.*another Observer/s,
    );
  });
});
