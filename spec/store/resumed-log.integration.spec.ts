import { firstValueFrom, of } from "rxjs";
import { pipeTransitions, type ReducerContext, StorageError, waitFor } from "../../lib/index.js";
import type { TransactionContext } from "../../lib/open/sqlite/index.js";
import { ActionGaps } from "../../lib/store/sessions/action-gaps.js";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";

type Action = ["note"] | ["plan"];

function openStores() {
  function reducer(count: number, [name]: Action, { at, now }: ReducerContext<Action>): number {
    if (name === "plan") at("alarm", now + 500, ["note"]);
    return count + 1;
  }
  return openTestStores({ reducer, initial: 0, context: true });
}

type Cluster = Awaited<ReturnType<typeof openStores>>;

async function openDatabases(): Promise<Cluster> {
  const transactions = {
    note: ({ sql }: TransactionContext) => void sql`INSERT INTO notes VALUES ('tea')`,
    plan: ({ at, now }: TransactionContext) => at("alarm", now + 500, ["note"]),
  };
  const cluster = await openTestDatabases({ migrations: ["CREATE TABLE notes (text)"], transactions });
  // The members compete for the turn to migrate, and a database counts those entries as changes.
  await Promise.all(cluster.members.map((db) => db.migrate(1)));
  await cluster.advance(2_000);
  return cluster as unknown as Cluster;
}

/** Logs entries that are no actions, and compacts the whole logs of a and b. */
async function compactAfterLock(cluster: Cluster): Promise<void> {
  await (await cluster.member("a").lock("report")).release();
  const pipe = pipeTransitions(cluster.member("a"), "hook", () => undefined);
  await pipe.started.then(() => pipe.stop());
  await cluster.caughtUp();
  for (const { node } of [cluster.member("a"), cluster.member("b")]) {
    const { index } = (await node.takeSnapshot()).last;
    node.compactLog(index);
    await waitFor(node, ({ compacted }) => compacted.index >= index);
  }
}

function defineTests(open: () => Promise<Cluster>): void {
  it("resumes after a restart, before and after the next action, unless it has missed one", async () => {
    await using cluster = await open();
    const { index: seen } = await cluster.member("a").dispatch(["note"]);
    await compactAfterLock(cluster);
    const store = await cluster.restart("b");
    const firstFrom = (from: number) => firstValueFrom(store.actions({ from }));
    const [early, { index }] = await Promise.all([firstFrom(seen + 1), store.dispatch(["note"])]);
    expect([early, await firstFrom(seen + 1)]).toMatchObject([{ index }, { index }]);
    await expect(firstFrom(seen)).rejects.toThrow(StorageError);
    await compactAfterLock(cluster);
    await expect(firstFrom(seen + 1)).rejects.toThrow(StorageError);
  });

  it("resumes although a timer has fired", async () => {
    await using cluster = await open();
    const store = cluster.member("a");
    const { index: seen } = await store.dispatch(["plan"]);
    await cluster.advance(2_000);
    expect(store.metrics.value.application?.timersFired).toBe(1);
    await compactAfterLock(cluster);
    const { index } = await store.dispatch(["note"]);
    expect(await firstValueFrom(store.actions({ from: seen + 1 }))).toMatchObject({ index });
  });

  it.each([
    ["goes on after a snapshot from the leader that has no new action", false],
    ["fails at a snapshot from the leader that has a new action", true],
  ])("%s", async (_, hasAction) => {
    await using cluster = await open();
    const store = cluster.member("c");
    await store.dispatch(["note"]);
    const next = firstValueFrom(store.actions()).catch((error: unknown) => error);
    cluster.partition("c");
    if (hasAction) await cluster.member("a").dispatch(["note"]);
    await compactAfterLock(cluster);
    cluster.heal();
    await cluster.caughtUp(); // a copy of a database would include an action that comes before it is sent
    const { index } = await store.dispatch(["note"]);
    expect(store.metrics.value.counters.snapshotsReceived).toBe(1);
    expect(await next).toEqual(hasAction ? expect.any(StorageError) : expect.objectContaining({ index }));
  });
}

describe("a consumer of a reducer's actions whose place is compacted", () => defineTests(openStores));
describe("a consumer of a database's actions whose place is compacted", () => defineTests(openDatabases));

test("a consumer passes the jump of a recovery only from the last action that has survived", () => {
  const gaps = new ActionGaps(of({ state: 0, index: 7 }), () => true);
  expect([8, 9].map((from) => gaps.skipFrom(from, 2e14))).toEqual([2e14 + 1, 9]);
});
