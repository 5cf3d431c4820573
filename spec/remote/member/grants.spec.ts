import { rightsOf } from "../../../lib/remote/member/rights.js";
import { StoreCluster } from "../../support/store-cluster.js";

const CALLER = { id: "i".repeat(16), owner: "x" };
const claim = { name: "job", id: "c".repeat(16) };
const session = { session: 1, secret: "s".repeat(16) };

describe("a call without its right", () => {
  const CHANGES = [
    { type: "claim", ...claim, ttlMs: 1_000 },
    { type: "wait", ...claim, index: 1, waitMs: 1 },
    { type: "release", ...claim },
    { type: "schedule", step: { type: "openSchedule", name: "report", slot: 1 } },
    { type: "open", ...session },
    { type: "close", ...session },
    {
      type: "dispatch",
      ...session,
      sequence: 1,
      ackedThrough: 0,
      isRenewing: true,
      limitMs: 10_000,
      leftMs: 10_000,
      version: 0,
      action: new Uint8Array([1]),
    },
  ];

  test.each([
    ["the role read", "read", CHANGES],
    ["an empty grant", { user: "eve" }, [...CHANGES, { type: "read" }, { type: "renew" }]],
  ])("is refused, and writes no entry: %s", async (_, verdict, calls) => {
    const cluster = await StoreCluster.started();
    const { store, service } = await cluster.leader();
    await cluster.run(store.lock("other", { ttlMs: 60_000 }));
    const before = store.metrics.value.applied.index;
    for (const call of calls) {
      const answer = await cluster.run(service.answer({ ...call, timeoutMs: 1_000 }, CALLER, rightsOf(verdict)));
      expect([call.type, answer]).toMatchObject([call.type, { error: { name: "AccessError" } }]);
    }
    await cluster.clock.advance(100);
    expect(store.metrics.value.applied.index).toBe(before);
  });

  test("may still release the user's own claim", async () => {
    const cluster = await StoreCluster.started();
    let mayLock = true;
    const { store } = await cluster.connect({ grant: { user: "ann", locks: () => mayLock }, hasState: false });
    const lock = await cluster.run(store.lock("job"));
    mayLock = false;
    await cluster.run(lock.release());
    expect(await cluster.queueOf("job")).toEqual([]);
  });
});

describe("a grant's function that is async, and rejects,", () => {
  const down = new Error("the database is down");
  /** Node.js would end the process for a rejection that nobody handles. */
  function rejecting() {
    const promise = Promise.reject(down);
    const then = jest.spyOn(promise, "then");
    void Promise.prototype.then.call(promise, null, () => undefined);
    return { answer: () => promise, isHandled: () => then.mock.calls.some(([, onRejected]) => onRejected) };
  }

  test("`view` ends only its request, and is reported", async () => {
    const cluster = await StoreCluster.started();
    const { answer, isHandled } = rejecting();
    const { store } = await cluster.connect({ grant: { user: "ann", view: answer }, hasState: false });
    await expect(cluster.run(store.read())).rejects.toThrow("the view has failed");
    expect([isHandled(), String(cluster.errors)]).toEqual([true, expect.stringContaining("`view` must not be async")]);
  });

  test("`locks` refuses every lock, and is reported once", async () => {
    const errors: unknown[] = [];
    const { answer, isHandled } = rejecting();
    const { mayLock } = rightsOf({ user: "ann", locks: answer }, (error) => errors.push(error));
    expect([mayLock("a"), mayLock("b"), isHandled()]).toEqual([false, false, true]);
    await Promise.resolve();
    expect(errors).toMatchObject([{ message: expect.stringContaining("`locks` must not be async"), cause: down }]);
  });
});

test.each([
  ["write", "a\\u001b[2J\\nb"],
  [{ user: "eve", locks: true }, 'user eve ("a\\u001b[2J\\nb")'],
])("a holder's label is escaped, and does not hide its user: %j", async (verdict, shown) => {
  const cluster = await StoreCluster.started();
  const { store, service } = cluster.member("a");
  const call = { type: "claim", ...claim, ttlMs: 10_000, timeoutMs: 1_000 };
  await cluster.run(service.answer(call, { ...CALLER, owner: "a\u001b[2J\nb" }, rightsOf(verdict)));
  await expect(cluster.run(store.lock("job", { timeoutMs: 500 }))).rejects.toThrow(`${shown} holds "job"`);
});

describe("one user's share", () => {
  test("of the unread frames goes first, although another user's frame is older", async () => {
    const cluster = await StoreCluster.started({ limits: { maxUnreadBytes: 10_000 } });
    const ended: string[] = [];
    for (const [i, user] of ["ann", ...new Array<string>(12).fill("eve")].entries()) {
      const rights = rightsOf({ user, view: () => ["x".repeat(1_000)] });
      const sink = { write: () => undefined, end: () => void ended.push(user) };
      cluster.member("a").service.openStream({ id: String(i).padEnd(16, "i"), owner: "x" }, rights, sink);
      await cluster.clock.advance(100);
    }
    expect(ended).toEqual(["eve", "eve", "eve", "eve"]);
  });

  test("of the waits is 200", async () => {
    const cluster = await StoreCluster.started();
    const { service } = await cluster.leader();
    const waits = [...new Array<string>(201).fill("eve"), "ann"].map((user, i) => {
      const id = String(i).padEnd(16, "i");
      const call = { type: "wait", name: "job", id, index: 1, waitMs: 100, timeoutMs: 1_000 };
      return service.answer(call, { id, owner: "x" }, rightsOf({ user, locks: true }));
    });
    expect((await cluster.run(Promise.all(waits))).flatMap((answer, i) => ("error" in answer ? i : []))).toEqual([200]);
  });
});
