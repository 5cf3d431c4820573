/** Checks "A service at 300 writes a second" in the page of limits against the code of `examples/orders`. */
import { unsharedBytes } from "../../lib/base/codec/weight.js";
import { pause } from "../../lib/base/waits.js";
import { pipeTransitions } from "../../lib/index.js";
import { DEFAULT_SNAPSHOT_POLICY } from "../../lib/node/engine/options.js";
import { resolveStoreLimits } from "../../lib/ops/http/store/routes.js";
import { bytesOf, type Timer } from "../../lib/store/coordination/timer-table.js";
import { PackedKeys } from "../../lib/store/sessions/keys/packed-keys.js";
import { accepted, outcomeCodec } from "../../lib/sqlite/entries/calls.js";
import { amountOf, ReferencePage } from "../package/docs/reference-page.js";
import { defined } from "../support/defined.js";
import { recorded } from "../support/recorded.js";
import { OrdersLoad, PER_SECOND, USERS } from "./orders-load.js";
import { scratchDirectories } from "./support.js";

const page = new ReferencePage("limits.md");
const PER_DAY = 24 * 3_600 * PER_SECOND;

function limitOf(what: string): number {
  return defined(amountOf(page.rows("what").find((row) => row["what"]?.startsWith(what))?.["in all"]));
}

function expectRow(count: number, things: string, bytes: number | null, limit: number): void {
  const has = `${count.toLocaleString("en")} ${things}`;
  expect(page.rows("limit").find((row) => row["the service has"] === has)).toMatchObject({
    "bytes of each": bytes?.toLocaleString("en") ?? "",
    "share of the limit": `${Math.round((100 * count * (bytes ?? 1)) / limit)} %`,
  });
}

describe("the orders service at 300 writes a second", () => {
  const emptyDirectory = scratchDirectories();

  /** The numbers of the orders have the size that they have after a day. */
  async function startAfterADay(env?: NodeJS.ProcessEnv): Promise<OrdersLoad> {
    const load = await OrdersLoad.start(emptyDirectory, env);
    await load.fill(1, `INSERT INTO orders SELECT 'last', ${PER_DAY}, '', 'paid', 0, '' FROM n`);
    return load;
  }

  it("has room for its timers, well below the warning", async () => {
    await using load = await startAfterADay();
    const [order] = (await load.place(1)) as [{ placedAt: number }];
    const [timer] = (await load.drive(load.db.read((sql) => sql`SELECT * FROM raft_timers`))) as unknown as [Timer];
    const count = (PER_SECOND * (timer.time - order.placedAt)) / 1_000;
    const limit = limitOf("waiting timers and wills of a database");
    expectRow(count, "timers", bytesOf(timer), limit);
    expect((count * bytesOf(timer)) / limit).toBeLessThan(0.75);
  });

  it("has the documented keys, results and sessions", async () => {
    await using load = await startAfterADay();
    const [order] = await load.place(1);
    const { length } = outcomeCodec.encode(accepted(order));
    expectRow(61 * 60 * PER_SECOND, "results", length, limitOf("the results of these keys"));
    expectRow(
      61 * 60 * PER_SECOND,
      "keys",
      new PackedKeys().bytesOf("user-001", crypto.randomUUID()),
      limitOf("idempotency keys"),
    );
    expectRow(USERS, "sessions", null, limitOf("clients that have dispatched"));
  });

  it("has room for the lists of all pages on one member", async () => {
    await using load = await startAfterADay();
    const { maxKeptBytes, maxStreams } = resolveStoreLimits();
    const [order] = await load.place(21);
    await load.fill(USERS, "INSERT INTO tabs SELECT i, 'user' || (1000 + i) FROM n");
    const weigh = (answer: unknown): number => unsharedBytes(structuredClone(answer));
    const answerOf = (name: string): Promise<unknown> => load.drive(load.db.query(name as never, ...([] as never)));
    expectRow(USERS, "pages", weigh(await answerOf("newest")) + weigh(await answerOf("online")), maxKeptBytes);
    expectRow(USERS, "streams", null, maxStreams);
    const minutes = Math.round(maxKeptBytes / (60 * PER_SECOND * weigh(order)));
    expect(page.text).toContain(`would fill \`maxKeptBytes\` in ${minutes} minutes`);
  });

  it("fills the backlog of its pipe in the documented time", async () => {
    await using load = await startAfterADay({ PAY_WITHIN_MS: "1000" });
    const pipe = pipeTransitions(load.db, "webhook", () => undefined);
    await load.drive(pipe.started.then(() => pipe.stop()));
    await load.place(1);
    await load.advance(4_000);
    const { backlog, backlogBytes, maxBacklogBytes } = defined(load.db.metrics.value.application?.pipes?.[0]);
    expect(page.rows("`maxBacklogBytes`").map(Object.values)).toEqual(
      [maxBacklogBytes, 1 << 30].map((bound) => {
        const minutes = (0.75 * bound) / (60 * PER_SECOND * backlogBytes);
        const size = `${(bound >> 20).toLocaleString("en")} MiB`;
        return [size, `${minutes.toFixed(1)} minutes`, `${Math.floor(minutes - 1)} minutes`];
      }),
    );
    expect(page.text).toContain(`add ${backlogBytes} bytes to the backlog`);
    const entriesPerSecond = backlog * PER_SECOND;
    expect(page.text).toContain(`covers ${Math.round(DEFAULT_SNAPSHOT_POLICY.keepEntries / entriesPerSecond)} seconds`);
  });

  it("grows by the documented size in a day", async () => {
    await using load = await startAfterADay();
    const size = (): Promise<number> =>
      load.number((sql) => sql`SELECT page_count * page_size FROM pragma_page_count, pragma_page_size`);
    const [before, count] = [await size(), 10_000];
    const row = `hex(randomblob(18)), ${PER_DAY} + i, 'a teapot', 'cancelled', 1800000000000 + i, 'user1000'`;
    await load.fill(count, `INSERT INTO orders SELECT ${row} FROM n`);
    const gigabytes = Math.round((PER_DAY * ((await size()) - before)) / count / 1e9);
    expect(page.text).toContain(`grows by about ${gigabytes} GB a day`);
  });

  it("fires its timers and calls a slow webhook as fast as orders arrive, with distant members", async () => {
    await using load = await startAfterADay({ PAY_WITHIN_MS: "1", WEBHOOK_URL: "mock:webhook" });
    const [delaysMs, busyUsers] = [[] as number[], new Set<string>()];
    let overlaps = 0;
    jest.spyOn(globalThis, "fetch").mockImplementation(async (_, init) => {
      const { placedAt, user } = JSON.parse(init?.body as string) as { placedAt: number; user: string };
      overlaps += Number(busyUsers.has(user));
      busyUsers.add(user);
      await pause(100, load.clock);
      busyUsers.delete(user);
      delaysMs.push(load.clock.wallTime() - placedAt);
      return new Response(null, { status: 204 });
    });
    await load.startJobs();
    load.network.setFaults({ delayMs: [40, 40] });
    await load.place(8 * PER_SECOND);
    await load.advance(2_000);
    expect({ calls: delaysMs.length, overlaps }).toEqual({ calls: 8 * PER_SECOND, overlaps: 0 });
    expect(Math.max(...delaysMs)).toBeLessThan(1_500);
  });

  it("fires overdue timers faster than new orders arrive", async () => {
    await using load = await startAfterADay({ PAY_WITHIN_MS: "5000" });
    const unpaid = (): Promise<number> =>
      load.number((sql) => sql`SELECT count(*) FROM orders WHERE status = 'unpaid'`);
    load.network.setFaults({ delayMs: [10, 10] });
    await load.place(2 * PER_SECOND);
    expect(await unpaid()).toBe(2 * PER_SECOND);
    load.computedMs += 5_000; // all members stand still
    await load.advance(0);
    await load.place(PER_SECOND);
    expect(await unpaid()).toBe(PER_SECOND);
  });

  it("deletes its old cancelled orders in small steps, and stops at the first recent order", async () => {
    await using load = await OrdersLoad.start(emptyDirectory);
    const placedAt = `iif(i <= 1200, 0, ${Math.floor(load.clock.wallTime())})`;
    await load.fill(
      3_000,
      `INSERT INTO orders SELECT i, i, '', iif(i % 10, 'cancelled', 'paid'), ${placedAt}, '' FROM n`,
    );
    const steps = recorded(load.db.transitions, ({ statements }) => statements?.[0]?.changes);
    await load.drive(load.db.run("purge"));
    await load.advance(1_000);
    expect(steps.notes).toEqual([450, 450, 180]);
    expect(await load.number((sql) => sql`SELECT count(*) FROM orders`)).toBe(3_000 - 1_080);
  });
});
