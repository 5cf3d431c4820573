// Like client-cases.mjs, against rooms-member.mjs: queries, presence and the limit on actions.
import assert from "node:assert/strict";
import { RICH } from "./client-cases.mjs";
import { sleep, until } from "./common.mjs";

export const OF_ROOMS = {
  async "a query runs once, and its errors keep their codes"({ own }) {
    const ann = await own.open({ headers: () => ({ "X-User": "ann" }), state: false, version: 1 });
    await ann.dispatch({ id: 1, row: RICH });
    assert.deepEqual(
      [
        await (await own.open({ token: "ann" })).query("mine", 0),
        await (await own.open()).query("mine", 0),
        await ann.query("echo", RICH),
        await ann.query("echo"),
      ],
      [[RICH], [], RICH, null],
    );
    for (const [name, code] of [
      ["hidden", "RAFT_ACCESS"],
      ["broken", "RAFT_ENCODING"],
      ["unknown", "RAFT_OUTDATED"],
    ]) {
      await assert.rejects(ann.query(name), { code });
      assert.equal((await follow(ann, name)).code, code);
    }
  },
  async "concurrent queries get their own answers and errors"({ own }) {
    const store = await own.open({ token: "flo", state: false });
    const names = Array.from({ length: 30 }, (_, i) => ["echo", "echo", "hidden", "echo", "broken"][i % 5]);
    const codes = { hidden: "RAFT_ACCESS", broken: "RAFT_ENCODING" };
    assert.deepEqual(
      await Promise.all(names.map((name, i) => store.query(name, i).catch(({ code }) => code))),
      names.map((name, i) => codes[name] ?? i),
    );
  },
  async "followed queries come and go beside the state, and get patches"({ own, other }) {
    const [store, second] = [await own.open({ token: "bob" }), await other.open({ token: "bob" })];
    const [size, all] = [store.state.value, await follow(store, "mine", 0)];
    await store.dispatch({ id: 1, row: RICH });
    assert.deepEqual([all.answers, store.state.value], [[[], [RICH]], size + 1]);
    const tail = await follow(store, "mine", 2);
    await follow(store, "broken");
    await second.dispatch({ id: 2, row: "two" });
    await until("the patches", () => tail.answers.length === 2);
    assert.ok(all.answers[2][0] === all.answers[1][0], "an unchanged row keeps its reference");
    tail.subscription.unsubscribe();
    await store.dispatch({ id: 1, row: null });
    assert.deepEqual(
      [all.answers.slice(2), tail.answers],
      [
        [[RICH, "two"], ["two"]],
        [[], ["two"]],
      ],
    );
  },
  async "presence, a stream and two locks are renewed for 35 s, and the will fires at the stop"({ own, other }) {
    const [store, seen] = [await own.open({ token: "cy", presence: { type: "here" } }), []];
    const [visits, locks] = [
      await follow(await other.open(), "visits", "cy"),
      [await store.lock("one"), await store.lock("two")],
    ];
    store.connection.subscribe((each) => seen.push(each));
    await sleep(35_000);
    assert.deepEqual([visits.answers.at(-1), seen, locks.map(({ held }) => held)], [["here"], ["live"], [true, true]]);
    await store.stop();
    await until("the will", () => visits.answers.at(-1).join() === "here,gone", 6000);
  },
  async "concurrent queries get their own answers, and a list that shifts arrives right"({ own }) {
    const store = await own.open({ token: "fay" });
    const answers = await Promise.all(
      Array.from({ length: 24 }, (_, i) => store.query(i === 7 ? "hidden" : "echo", i).catch(({ code }) => code)),
    );
    assert.deepEqual(
      answers,
      answers.map((_, i) => (i === 7 ? "RAFT_ACCESS" : i)),
    );
    const mine = await follow(store, "mine", 0);
    for (const [id, row] of [
      ...[9, 8, 7, 6, 5].map((id) => [id, { id, ...RICH }]),
      [9, null],
      [1, { id: 1, ...RICH }],
      [7, null],
    ]) {
      await store.dispatch({ id, row });
      assert.deepEqual(mine.answers.at(-1), await store.query("mine", 0));
    }
  },
  async "a user's actions are limited"({ own }) {
    const store = await own.open({ token: "di", state: false });
    const refusals = (
      await Promise.allSettled(Array.from({ length: 40 }, (_, id) => store.dispatch({ id, row: id })))
    ).flatMap(({ reason }) => reason ?? []);
    assert.deepEqual(
      [refusals[0]?.code, refusals[0]?.retryAfterMs > 0, (await store.query("mine", 0)).length],
      ["RAFT_OVERLOADED", true, 40 - refusals.length],
    );
  },
};

/** Cases that leave the member at this build. */
export const OF_AN_UPGRADE_OF_ROOMS = {
  async "the member is upgraded under a client of its own release, which keeps its query and its will"({
    own,
    other,
    shop,
  }) {
    const store = await other.open({ token: "eve", presence: { type: "here" } });
    const mine = await follow(store, "mine", 0);
    await shop.stop();
    await Promise.all([store.dispatch({ id: 1, row: "meanwhile" }), shop.startThisBuild()]);
    await sleep(12_000);
    assert.deepEqual([mine.answers, await store.query("visits", "eve")], [[[], ["meanwhile"]], ["here"]]);
    const visits = await follow(await own.open(), "visits", "eve");
    await store.stop();
    await until("the will", () => visits.answers.at(-1).join() === "here,gone", 6000);
  },
};

/** Subscribes to a query, and waits for its first answer or its error. */
export async function follow(store, ...query) {
  const seen = { answers: [] };
  seen.subscription = store
    .follow(...query)
    .subscribe({ next: (answer) => seen.answers.push(answer), error: ({ code }) => (seen.code = code) });
  await until(`an answer of ${query[0]}`, () => seen.answers.length > 0 || seen.code);
  return seen;
}
