import { cpSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, take, toArray } from "rxjs";
import {
  ActionRefusedError,
  CommandTooLargeError,
  OverloadedError,
  ProposalIndeterminateError,
  TimeoutError,
} from "../../../lib/index.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { WriterLine } from "../../../lib/sqlite/writing/writer-line.js";
import { type TransactionContext, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { KEY_LIMIT } from "../../../lib/store/sessions/keys/key-limits.js";
import { openTestDatabases, type TestCluster } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { recorded } from "../../support/recorded.js";
import { clusters, PATIENT } from "../members.js";
import { scratchDirectories } from "../support.js";
import { add, failureOf, NOTES, PROGRAM, texts } from "../databases.js";

const upTo = (length: number) => Array.from({ length }, (_, at) => at + 1);

/** Each call writes the number of the rows so far, so a call that ran on an old state would repeat a number. */
function counting() {
  const next = jest.fn(({ sql }: TransactionContext, _padding?: string) => {
    const number = texts(sql).length + 1;
    sql`INSERT INTO notes (text) VALUES (${number})`;
    return number;
  });
  return {
    next,
    program: {
      migrations: [NOTES],
      transactions: { next: (context: TransactionContext, padding?: string) => next(context, padding) },
    },
  };
}

/** All members try to log the migration, and the losers line up to write. Waits until they have left the line. */
async function withEmptyLine<Db extends { migrate(version: number): Promise<void> }>(test: TestCluster<Db>) {
  await Promise.all(test.members.map((db) => db.migrate(1)));
  await test.advance(200);
  return test.leader();
}

describe("the rounds of openDatabase", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];

  long(it)("let the calls of three members take effect once each, in the order of each member", async () => {
    const { next, program } = counting();
    const transactions = { ...program.transactions, nothing: () => null };
    await using test = await openTestDatabases({ ...program, transactions });
    // With open sessions, an empty line and slow links, all members try their calls on the same state.
    for (const db of test.members) await db.run("nothing");
    await withEmptyLine(test);
    test.network.setFaults({ delayMs: [20, 20] });
    const actions = recorded(test.member("c").actions());
    const results = await Promise.all(test.members.map((db) => Promise.all(upTo(20).map(() => db.run("next")))));
    expect(next.mock.calls.length).toBeGreaterThan(60);
    for (const own of results) expect(own).toEqual(own.toSorted((a, b) => a - b));
    expect(results.flat().sort((a, b) => a - b)).toEqual(upTo(60));
    await test.advance(100);
    expect(actions.notes).toMatchObject(Array(60).fill({ action: ["next"] }));
  });

  it("run and log a call once, although its commit takes longer than an attempt", async () => {
    const { next, program } = counting();
    await using test = await openTestDatabases({
      ...program,
      node: { electionTimeoutMinMs: 10_000, electionTimeoutMaxMs: 20_000 },
    });
    const db = await withEmptyLine(test);
    const { index } = await db.dispatch(["next"]);
    test.network.setFaults({ delayMs: [1_500, 1_500] });
    const [result] = await Promise.all([db.run("next"), test.advance(8_000)]);
    expect([result, next.mock.calls.length, db.metrics.value.lastLog.index]).toEqual([2, 2, index + 1]);
  });

  long(it)("keep the order of calls that wait behind others for longer than one attempt", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const leader = await withEmptyLine(test);
    const db = defined(test.members.find((each) => each !== leader));
    await db.run("add", "first");
    test.network.setFaults({ delayMs: [40, 40] });
    const calls: Promise<unknown>[] = [];
    const startedAt = test.clock.now();
    while (calls.length < 40) {
      // Such a call ends its round, so each pair takes a round trip to the leader.
      void failureOf(db.run("execute", "INSERT OR ROLLBACK INTO notes (id) VALUES (1)"));
      calls.push(db.run("add", "next"));
      await test.advance(20);
    }
    const answered = Promise.all(calls).then((ids) => ({ ids, ms: test.clock.now() - startedAt }));
    await test.advance(5_000);
    expect((await answered).ms).toBeGreaterThan(2_500);
    expect((await answered).ids).toEqual(upTo(41).slice(1));
  });

  it("keep the place of an attempt that times out behind a round, and call its outcome unknown", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const db = await withEmptyLine(test);
    await db.run("add", "first");
    test.network.setFaults({ delayMs: [100, 100] });
    const slow = db.run("add", "slow");
    await test.advance(10);
    const [hasty, last] = [failureOf(db.dispatch(["add", "hasty"], { timeoutMs: 30 })), db.run("add", "last")];
    expect(await Promise.all([slow, hasty, last])).toEqual([2, expect.any(ProposalIndeterminateError), 4]);
  });

  it("give one result for a key that arrives at three members at once, and run no code for a known key", async () => {
    const { next, program } = counting();
    await using test = await openTestDatabases(program);
    const results = await Promise.all(
      [...test.members, ...test.members].map((db) => db.dispatch(["next"], { key: "k" })),
    );
    next.mockClear();
    expect(results).toEqual(Array(6).fill(await test.member("b").dispatch(["next"], { key: "k" })));
    expect(next).not.toHaveBeenCalled();
    expect(await test.member("a").read(texts)).toEqual([1]);
  });

  it("apply every call once if the leader dies with half a round committed", async () => {
    await using test = await openTestDatabases(counting().program);
    const leader = await test.leader();
    const follower = defined(test.members.find((db) => db !== leader));
    await follower.run("next");
    let forwarded = 0;
    test.network.intercept((_, to, message) => {
      const isOfRound = to === leader.node.id && message.type === "forwardRequest" && message.payload.length > 100_000;
      return isOfRound && (forwarded += 1) > 1 ? "drop" : "deliver";
    });
    const calls = Promise.all(upTo(6).map(() => follower.run("next", "x".repeat(140_000))));
    await test.advance(100);
    expect([2, 3]).toContain((await leader.read(texts)).length);
    test.partition(leader.node.id);
    await test.advance(5_000);
    expect((await calls).sort()).toEqual(upTo(7).slice(1));
    expect(await follower.read(texts)).toEqual(upTo(7));
  });

  it("let the neighbours of OR ROLLBACK, an oversized entry and a user beyond the limit of keys succeed in order", async () => {
    const huge = (context: TransactionContext) => add(context, "x".repeat(200_000));
    await using test = await openTestDatabases({
      ids: ["a"],
      node: { maxCommandBytes: 100_000 },
      migrations: [NOTES],
      transactions: { ...PROGRAM.transactions, huge },
    });
    const client = await test.connect({ grant: { user: "ann", allow: true }, state: false });
    const limit = jest.replaceProperty(KEY_LIMIT, "maxBytes", 2_000); // one key for each user
    const failures = await Promise.all(
      [
        client.dispatch(["add", "1"], { key: "first" }),
        client.dispatch(["add", "no room"], { key: "second" }),
        client.dispatch(["add", "2"]),
        client.dispatch(["execute", "INSERT OR ROLLBACK INTO notes (id) VALUES (9), (9)"]),
        client.dispatch(["add", "3"]),
        client.dispatch(["huge"]),
        client.dispatch(["add", "4"]),
      ].map(failureOf),
    );
    limit.restore();
    const [overloaded, refused, tooLarge] = [OverloadedError, ActionRefusedError, CommandTooLargeError].map(
      (kind) => expect.any(kind) as unknown,
    );
    expect(failures).toEqual([null, overloaded, null, refused, null, tooLarge, null]);
    expect(await test.member("a").read(texts)).toEqual(["1", "2", "3", "4"]);
  });

  it("never refuse a call because of rows that are out of date", async () => {
    const require = ({ sql }: TransactionContext) => defined(texts(sql)[0]);
    await using test = await openTestDatabases({ migrations: [NOTES], transactions: { add, require } });
    const leader = await test.leader();
    const follower = defined(test.members.find((db) => db !== leader));
    await expect(follower.run("require")).rejects.toThrow(TransactionRefusedError);
    test.network.setFaults({ delayMs: [100, 100] }, { from: leader.node.id, to: follower.node.id });
    await leader.run("add", "new");
    expect(await follower.read(texts, { consistency: "stale" })).toEqual([]);
    expect(await follower.run("require")).toBe("new");
  });

  long(it)("go on within the bound if the writer falls silent, and keep a shorter time limit meanwhile", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const leader = await withEmptyLine(test);
    const slow = defined(test.members.find((db) => db !== leader));
    await leader.run("add", "first");
    test.network.setFaults({ delayMs: [100, 100] }, { from: leader.node.id, to: slow.node.id });
    await slow.run("add", "slow"); // from now on, it asks for the time of four such commits
    test.network.intercept((_, to) => (to === slow.node.id ? "drop" : "deliver"));
    const { index } = await leader.dispatch(["add", "unheard"]);
    const stale = firstValueFrom(leader.node.committed({ from: index + 1 }));
    void failureOf(slow.run("add", "stale"));
    await stale;
    const startedAt = test.clock.now();
    await expect(leader.dispatch(["add", "hasty"], { timeoutMs: 30 })).rejects.toThrow(TimeoutError);
    expect(test.clock.now() - startedAt).toBeLessThan(200);
    await leader.run("add", "patient");
    expect(test.clock.now() - startedAt).toBeLessThan(2_000);
    expect(await leader.read(texts)).toEqual(["first", "slow", "unheard", "patient"]);
  });

  long(it)("find the same verdicts when a crashed member replays stale entries", async () => {
    const { next, program } = counting();
    const members = await cluster("a", "b", "c");
    const all = await members.openAll(program);
    for (const db of all) await db.run("next").then(() => db.node.takeSnapshot());
    const results = await Promise.all(all.map((db) => db.dispatch(["next"], { key: db.node.id })));
    // Goes on until a call has run twice, and so has left a stale entry.
    do {
      await all[0].run("next"); // the others leave the line; members in the line would never collide
      await Promise.all(all.map((db) => db.read()));
      next.mockClear();
      await Promise.all(all.map((db) => db.run("next")));
    } while (next.mock.calls.length === all.length);
    const [rows = []] = await Promise.all(all.map((db) => db.read(texts)));
    const actionsOf = (db: (typeof all)[0]) =>
      firstValueFrom(
        db.actions({ from: Math.min(...results.map(({ index }) => index)) }).pipe(take(rows.length - 3), toArray()),
      );
    const before = await actionsOf(all[0]);

    const directories = all.map(({ node }) => members.nodeOf(node.id).dataDir);
    for (const path of directories)
      cpSync(path, `${path}.crashed`, { recursive: true, filter: (file) => !statSync(file).isSocket() });
    await members.stop("a", "b", "c");
    for (const path of directories) rmSync(path, { recursive: true });
    for (const path of directories) renameSync(`${path}.crashed`, path);
    const restarted = await members.openAll(program);
    expect(await Promise.all(restarted.map((db) => db.dispatch(["next"], { key: db.node.id })))).toEqual(results);
    expect(await actionsOf(restarted[0])).toEqual(before);
    for (const db of restarted) await db.run("next");
    for (const db of restarted) expect(await db.read(texts)).toEqual(upTo(rows.length + 3));
  });

  long(it)("try no call on an old database during a backup or a snapshot transfer", async () => {
    const { program } = counting();
    const members = await cluster("a", "b", "c");
    const [a, , behind] = await members.openAll(program);
    const results = [await behind.run("next")];
    let isWriting = true;
    const write = async (db: typeof a) => {
      do results.push(await db.run("next"));
      while (isWriting);
    };
    const writing = write(a);
    await saveBackup(a, join(emptyDirectory(), "backup"), PATIENT);
    await members.wipe("c");
    const c = await members.open("c", program);
    results.push(...(await Promise.all(upTo(5).map(() => c.run("next")))));
    isWriting = false;
    await writing;
    expect(c.metrics.value.counters.snapshotsReceived).toBe(1);
    expect(results.sort((x, y) => x - y)).toEqual(upTo(results.length));
    for (const db of [a, c]) expect(await db.read(texts)).toEqual(results);
  });
});

test("members write in the order of their stale entries, and skip one that is late", () => {
  let now = 0;
  const line = new WriterLine("c", { now: () => now });
  for (const member of ["a", "b", "c"]) line.note([member, 50, "ifStale"], true);
  expect(line.waitsUntil()).toBe(50);
  now = 10;
  line.note(["a", 50, "always"], false);
  expect(line.waitsUntil()).toBe(60);
  now = 60;
  expect([line.waitsUntil(), line.areOthersInLine]).toEqual([null, true]);
});
