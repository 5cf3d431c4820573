// Like client-cases.mjs, against orders-member.mjs: transactions, batched and stale queries, logins and inspection.
import assert from "node:assert/strict";
import { RICH } from "./client-cases.mjs";
import { cliOf, finish, request, sleep, start, until } from "./common.mjs";
import { follow } from "./rooms-cases.mjs";

/** Cases for every client that has queries. */
export const OF_ORDERS = {
  async "transactions have results, refusals and keys, and the newest rows are followed"({ own, other }) {
    const [store, second] = [await own.open({ token: "ann", version: 1 }), await other.open({ token: "ann" })];
    const [newest, items] = [await follow(store, "newest", 4), []];
    for (let i = 0; i < 7; i++) {
      items.unshift({ item: `Grüße ${i} `.repeat(20) });
      const first = await store.dispatch(["place", items[0].item], { key: `order ${i}` });
      assert.deepEqual(
        [
          newest.answers.at(-1),
          await second.dispatch(["place", items[0].item], { key: `order ${i}` }),
          first.value > 0,
        ],
        [items.slice(0, 4), first, true],
      );
    }
    await assert.rejects(store.dispatch(["place", items[0].item]), { code: "RAFT_ACTION_REFUSED", message: /UNIQUE/ });
    assert.deepEqual(store.state.value, { version: 1 });
  },
  async "the command prints the new kinds of events"({ port, clientRoot }) {
    await request(port, "POST", "/raft/backup");
    const events = start([
      cliOf(clientRoot),
      "events",
      "--all",
      "--since",
      "start",
      "--endpoint",
      `http://127.0.0.1:${port}/raft`,
    ]);
    await until("the event", () => events.out.includes("BackupTaken")).finally(() => events.stop());
  },
  async "200 queries travel together, each with its own answer or error, also large ones"({ own, port }) {
    const [store, before] = [
      await own.open({ token: "bob", state: false }),
      (await request(port, "GET", "/counts")).json,
    ];
    const failing = { 3: ["hidden", "RAFT_ACCESS"], 100: ["broken", "RAFT_ENCODING"] };
    const answers = await Promise.all(
      Array.from({ length: 200 }, (_, i) =>
        store.query(failing[i]?.[0] ?? "echo", [i, RICH]).catch(({ code }) => code),
      ),
    );
    assert.deepEqual(
      answers,
      answers.map((_, i) => failing[i]?.[1] ?? [i, RICH]),
    );
    const calls = (await request(port, "GET", "/counts")).json.calls - before.calls;
    assert.ok(calls < 50, `they took ${calls} requests`);
    assert.ok(
      (await Promise.all([..."0123456789"].map((digit) => store.query("large", digit)))).every(
        (text, digit) => text === String(digit).repeat(100_000),
      ),
    );
  },
  async "a stale query sees the client's own write, and needs no read"({ own, port }) {
    const [store, reads] = [
      await own.open({ token: "cy", state: false }),
      async () => (await sleep(1200), (await request(port, "GET", "/counts")).json.reads),
    ];
    await store.dispatch(["place", "stale"]);
    const before = await reads();
    for (let i = 0; i < 20; i++)
      assert.deepEqual(await store.query("newest", 1, { consistency: "stale" }), [{ item: "stale" }]);
    assert.ok((await reads()) - before < 10, "the queries were linearizable");
    assert.deepEqual(await store.query("newest", 1, { consistency: "stale", maxStalenessMs: 1 }), [{ item: "stale" }]);
  },
  async "after a change of login, a new client has the queries and the presence of the new user"({ own, other }) {
    let token = "di";
    const open = () => own.open({ token: () => token, presence: ["here"] });
    const [former, second] = [await open(), await other.open()];
    await former.dispatch(["place", "of di"]);
    token = "ed";
    await former.stop();
    assert.deepEqual((await follow(await open(), "newest", 1)).answers, [[]]);
    await until(
      "the new user",
      async () =>
        [await second.query("visits", "di"), await second.query("visits", "ed")].join(";") === "here,gone;here",
    );
  },
  async "rxraft transitions, state, query, and a backup into a pipe"({ own, port, clientRoot }) {
    await (await own.open({ token: "fay" })).dispatch(["place", "teapot"]);
    const cli = async (...args) => {
      const { code, out, err } = await finish([
        cliOf(clientRoot),
        ...args,
        "--endpoint",
        `http://127.0.0.1:${port}/raft`,
      ]);
      assert.equal(code, 0, `rxraft ${args[0]}: ${err}`);
      return out;
    };
    const { user, origin, action, statements } = JSON.parse(
      await cli("transitions", "teapot", "--since", "start", "--count", "1", "--json"),
    );
    assert.deepEqual(
      [user, origin, JSON.parse(action), statements.length],
      ["fay", "dispatch", ["place", "teapot"], 1],
    );
    assert.deepEqual(
      [
        JSON.parse(await cli("state", "state.version", "--json")).value,
        JSON.parse(await cli("query", "echo", '{"n":42}', "--path", "answer.n", "--json")).value,
      ],
      [1, 42],
    );
    assert.match(await cli("backup", "-"), /rxraft backup/);
    assert.deepEqual(
      [
        (await request(port, "GET", "/raft/members?node=a")).status,
        (await request(port, "GET", "/raft/members?node=b")).json.error.code,
      ],
      [200, "wrong_node"],
    );
  },
};

/** Cases that leave the member at this build. */
export const OF_AN_UPGRADE_OF_ORDERS = {
  async "the member is upgraded under a client of its own release, which goes on from the rows that it has"({
    other,
    shop,
  }) {
    const store = await other.open({ token: "gus", presence: ["here"] });
    await Promise.all(Array.from({ length: 100 }, (_, i) => store.dispatch(["place", `of gus ${i} `.repeat(20)])));
    const newest = await follow(store, "newest", 100);
    await shop.stop();
    await Promise.all([store.dispatch(["place", "meanwhile"]), shop.startThisBuild()]);
    await sleep(12_000);
    assert.deepEqual(
      [newest.answers.at(-1), await store.query("visits", "gus")],
      [[{ item: "meanwhile" }, ...newest.answers[0].slice(0, 99)], ["here"]],
    );
  },
};
