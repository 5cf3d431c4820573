import { rmSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, takeWhile, toArray } from "rxjs";
import { dueJump } from "../../../lib/core/index-jump.js";
import { FORMAT, MIN_FORMAT } from "../../../lib/core/versions.js";
import { openRaftNode, openReplicated, type ReplicatedStore, waitFor, whileLeader } from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { isOfLaterHistory } from "../../../lib/core/restored.js";
import { historyStart, nextHistoryStart } from "../../../lib/ops/recovery/history-start.js";
import { recoverLostMajority, restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { connect } from "../../../lib/remote/client/index.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { ageBackup } from "../../support/old-backup.js";
import { listen } from "../../support/served-store.js";
import "../../support/without-disk-threads.js";

const root = temporaryDirectory();
const [dataDir, backup] = [join(root, "data"), join(root, "backup")];
const ALONE = { id: "a", peers: { a: "127.0.0.1:1" }, dataDir };
const NODE = { ...ALONE, listen: "127.0.0.1:0", isolate: false };

afterEach(removeData);
afterAll(() => rmSync(root, { recursive: true, force: true }));

function removeData(): void {
  rmSync(dataDir, { recursive: true, force: true });
}

async function restore(): Promise<void> {
  removeData();
  await restoreBackup(backup, ALONE);
}

function openSum(isolate = false, version = 0): Promise<ReplicatedStore<number, number>> {
  const reducer = (sum: number, add: number): number => sum + add;
  const queries = { sum: ({ state }: { state: number }) => state };
  return openReplicated({
    node: { ...NODE, isolate },
    reducer,
    initial: 0,
    queries,
    ...(version > 0 ? { version } : {}),
  });
}

describe("a new history", () => {
  long(it.each([false, true]))(
    "has higher tokens and indexes after any series of recoveries (isolate: %p)",
    async (isolate) => {
      const lives: { token: number; index: number; sum: number }[] = [];
      const live = async (): Promise<void> => {
        const store = await openSum(isolate);
        const token = await new Promise<number>((done) => whileLeader(store, async (job) => done(job.fencingToken)));
        const { index } = await store.dispatch(1);
        lives.push({ token, index, sum: store.state.value });
        if (lives.length === 1) await saveBackup(store, backup);
        await store.stop();
      };
      const recover = (): Promise<unknown> => recoverLostMajority(dataDir);
      await live();
      for (const steps of [[recover], [recover, recover], [], [restore], [restore], [restore, recover]]) {
        for (const step of steps) await step();
        await live();
      }
      expect(lives.map(({ sum }) => sum)).toEqual([1, 2, 3, 4, 2, 2, 2]);
      for (const name of ["token", "index"] as const) {
        const numbers = lives.map((life) => life[name]);
        expect(numbers).toEqual([...new Set(numbers)].sort((a, b) => a - b));
      }
      for (const { index } of lives.slice(1)) expect(String(index)).toMatch(/^\d{15}$/);
    },
  );

  it("keeps surviving revisions, and refuses the revision of a lost write", async () => {
    const live = async (
      requests: (put: (value: string, etag?: string) => Promise<Response>) => Promise<void>,
    ): Promise<void> => {
      const server = await openKvServer({ ...NODE, clusterId: "rxraft", http: { host: "127.0.0.1", port: 0 } });
      await waitFor(server.node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
      if (etags.length === 0) await saveBackup(server.node, backup);
      await requests((body, etag) => {
        const headers = { Connection: "close", ...(etag === undefined ? {} : { "If-Match": etag }) };
        return fetch(`http://127.0.0.1:${server.http.port}/kv/key`, { method: "PUT", body, headers });
      }).finally(() => server.stop());
    };
    const etags: string[] = [];
    const keep = ({ ok, headers }: Response): void => {
      expect(ok).toBe(true);
      etags.push(headers.get("ETag") ?? "");
    };
    await live(async (put) => {
      keep(await put("first"));
      keep(await put("second", etags.at(-1)));
    });
    await recoverLostMajority(dataDir);
    await live(async (put) => keep(await put("third", etags.at(-1))));
    const now = jest.spyOn(Date, "now").mockReturnValue(Date.UTC(2060, 0)); // revisions have 16 digits by then
    await restore().finally(() => now.mockRestore());
    await live(async (put) => {
      const lost = [...etags];
      for (const value of ["a", "b", "c"]) {
        keep(await put(value, value === "a" ? undefined : etags.at(-1)));
        expect((await put("stale", lost.join(", "))).status).toBe(412);
      }
    });
  });

  it("answers the stale queries of a client whose last action the restore has lost", async () => {
    const closings: (() => unknown)[] = [];
    let store = await openSum();
    const serve = () => storeHandler(store, { authorize: () => ({ user: "ann", allow: true, queries: () => true }) });
    let handler = serve();
    const { url } = await listen(
      (request, response) => handler(request, response),
      (close) => closings.push(close),
    );
    const client = await connect<number, number>(url, { state: false, requestTimeoutMs: 600_000 });
    const sum = () => client.query("sum", undefined, { consistency: "stale" });
    try {
      await client.dispatch(1);
      await saveBackup(store, backup);
      await client.dispatch(10);
      expect(await sum()).toBe(11);
      await store.stop();
      await restore();
      store = await openSum();
      handler = serve();
      expect(await sum()).toBe(1);
      await client.dispatch(100);
      expect(await sum()).toBe(101);
    } finally {
      await client.stop();
      await store.stop();
      for (const close of closings) close();
    }
  });

  it("streams its commands from the snapshot on, and says where the log begins", async () => {
    const old = await openRaftNode({ ...NODE, stateMachine: new ListMachine() });
    await old.stop();
    await recoverLostMajority(dataDir);
    const node = await openRaftNode({ ...NODE, stateMachine: new ListMachine() });
    await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
    const { index } = await node.propose("new");
    const from = node.metrics.value.compacted.index + 1;
    await expect(firstValueFrom(node.committed({ from: 1 }))).rejects.toThrow(`the log begins at ${from}`);
    expect(await firstValueFrom(node.committed({ from }))).toMatchObject({ index, command: "new" });
    await node.stop();
  });

  it("keeps the whole log of a program that takes no snapshots", async () => {
    const live = async (word: string): Promise<string[]> => {
      const node = await openRaftNode({ ...NODE, stateMachine: new ListMachine(), snapshotPolicy: null });
      await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
      const { index } = await node.propose(word);
      const log = node.committed().pipe(
        takeWhile((entry) => entry.index < index, true),
        toArray(),
      );
      return (await firstValueFrom(log).finally(() => node.stop())).map(({ command }) => command);
    };
    await live("old");
    await recoverLostMajority(dataDir);
    await live("new");
    expect(await live("later")).toEqual(["old", "new", "later"]);
  });

  it("does not start with a state machine that is too old for the log, and loses nothing", async () => {
    const old = await openSum(false, 2);
    await old.dispatch(5);
    await old.stop();
    await recoverLostMajority(dataDir);
    await expect(openSum(false, 1)).rejects.toMatchObject({ name: "OutdatedError" });
    const store = await openSum(false, 2);
    expect(store.state.value).toBe(5);
    await store.stop();
  });

  it("keeps the versions that the cluster had agreed on", async () => {
    const old = await openSum(false, 2);
    await old.dispatch(5);
    await old.stop();
    await recoverLostMajority(dataDir);
    const store = await openSum(false, 2);
    const agreed = store.metrics.value.versions?.agreed;
    await store.stop();
    expect(agreed).toEqual({ machine: 2, format: FORMAT });
  });

  it("has the format of the backup's cluster, and at least the minimum, even if the backup names none", async () => {
    const old = await openSum();
    await saveBackup(old, backup);
    await old.stop();
    for (const format of [FORMAT, MIN_FORMAT]) {
      await restore();
      const store = await openSum();
      const agreed = store.metrics.value.versions?.agreed;
      await store.stop();
      expect(agreed).toEqual({ machine: 0, format });
      ageBackup(backup);
    }
  });

  it("skips no indexes once a build that ignores the marker has held an election", async () => {
    await (await openSum()).stop();
    await recoverLostMajority(dataDir);
    const storage = new FileStorage({ path: dataDir });
    const state = await storage.open({ clusterId: "rxraft", nodeId: "a" }).finally(() => storage.close());
    const { term } = state.hardState;
    expect(dueJump(state)?.last).toEqual({ index: 1000 * term, term });
    expect(dueJump({ ...state, hardState: { term: term + 1, votedFor: "a" } })).toBeNull();
  });
});

describe("the start of a new history", () => {
  const known = { index: 70, term: 7 };

  it("can be told from that of a history that has only just begun", async () => {
    const first = historyStart(known, Date.now());
    const last = { index: first.index + 50, term: first.term + 1 };
    expect(isOfLaterHistory(await nextHistoryStart(last), last)).toBe(true);
  });

  it("is above the known data if the clock is behind", () => {
    expect(historyStart(known, 0)).toEqual({ index: 1_000_070, term: 1007 });
  });

  it("is not ahead of a clock that is right", () => {
    expect(historyStart(known, Date.UTC(2020, 0) + 8)).toEqual({ index: 8000, term: 8 });
  });

  it("is refused if the clock would give unsafe integers", () => {
    expect(() => historyStart(known, Date.UTC(2300, 0))).toThrow("the clock says 2300-01-01");
  });
});
