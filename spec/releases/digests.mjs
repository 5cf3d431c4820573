/**
 * The members compare their states with those of the last release, and a start compares its replay with the digest that
 * an earlier one has stored. That must find each difference, and stop no member whose state is right.
 * Usage: node spec/releases/digests.mjs
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { builtCommit, builtLastRelease } from "./build-release.mjs";
import { freePorts, PATIENCE_MS, ROOT, scratch, until } from "./common.mjs";
import { load } from "./load.mjs";

const OLD = (await builtLastRelease()).root;
/** 0.8.0 has stored the digests of timers by their bytes, and may have served a changed replay. */
const BY_BYTES = await builtCommit("63525528");
const IDS = ["a", "b", "c"];
process.removeAllListeners("warning"); // the tests look at the metrics

/** Adds up deposits, and sets a timer for each. */
const bank =
  ({ limit = 1000, expiry = (cents) => ({ type: "expire", cents }) } = {}) =>
  (sum, { cents }, { now, at }) => {
    if (cents > limit) throw new Error("too much");
    at(`deposit ${sum}`, now + 3_600_000, expiry(cents));
    return sum + cents;
  };
const REORDERED = bank({ expiry: (cents) => ({ cents, note: undefined, type: "expire" }) });
const OTHER_TIMERS = bank({ expiry: (cents) => ({ type: "expire", cents: cents === 7 ? 0 : cents }) });
const EDITED = bank({ limit: 100 });

async function started(t, ids, root = OLD) {
  const [folder, ports, stores] = [scratch(), await freePorts(ids.length), {}];
  const peers = Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
  const comparisonOf = (id) => stores[id].metrics.value.comparison;
  const cluster = {
    stores,
    comparisonOf,
    stop: () => Promise.all(Object.values(stores).map((store) => store.stop())),
    async start(id, build, reducer = bank()) {
      await stores[id]?.stop();
      const node = { id, peers, dataDir: join(folder, id), requestTimeoutMs: PATIENCE_MS };
      stores[id] = await load(build, "rxraft").openReplicated({ node, reducer, initial: 0, context: true });
    },
    /** Lets the member lead and write, and waits until all members have this verdict on the write. */
    async deposit(id, cents, verdict = "equal") {
      await stores[id].read();
      if (stores[id].metrics.value.leaderId !== id) await stores[id].node.transferLeadership(id, { timeoutMs: 10_000 });
      const { index } = await stores[id].dispatch({ cents });
      const isJudged = (each) => {
        const { verdict: own, equalIndex, difference } = comparisonOf(each) ?? {};
        return own === verdict && (difference?.index ?? equalIndex) >= index;
      };
      await until(`the verdict ${verdict}`, () => ids.every(isJudged));
    },
  };
  t.after(cluster.stop);
  await Promise.all(ids.map((id) => cluster.start(id, root)));
  await cluster.deposit("a", 900);
  return cluster;
}

describe("with waiting timers", { concurrency: 4 }, () => {
  test("an upgrade and its rollback find no difference, whichever build leads", async (t) => {
    const cluster = await started(t, IDS);
    for (const build of [ROOT, OLD])
      for (const id of IDS) {
        await cluster.start(id, build);
        await cluster.deposit(id, 1);
        await cluster.deposit(id === "c" ? "a" : "c", 1);
      }
    assert.equal(await cluster.stores.a.read(), 912);
  });

  test("timers that differ only in their bytes are equal, whichever build leads", async (t) => {
    const cluster = await started(t, IDS);
    await cluster.start("a", ROOT, REORDERED);
    for (const leader of ["b", "a"]) await cluster.deposit(leader, 1);
    assert.equal(await cluster.stores.a.read(), 902);
  });

  for (const [name, majority, other] of [
    ["this build", OLD, ROOT],
    ["the last release", ROOT, OLD],
  ])
    test(`a member of ${name} whose timers differ is outvoted by the other build, and knows it`, async (t) => {
      const cluster = await started(t, IDS);
      for (const id of ["b", "c"]) await cluster.start(id, majority);
      await cluster.start("a", other, OTHER_TIMERS);
      await cluster.deposit("b", 1);
      await cluster.deposit("b", 7, "differ");
      await until("all to see a outvoted", () => IDS.every((id) => cluster.comparisonOf(id).outvoted.includes("a")));
      await assert.rejects(cluster.stores.a.read(), { name: "DivergedError" });
    });

  for (const [name, root] of Object.entries({ "the last release": OLD, "0.8.0": BY_BYTES })) {
    test(`a digest of ${name} accepts the same reducer`, async (t) => {
      const cluster = await started(t, IDS, root);
      await cluster.stop();
      await Promise.all(IDS.map((id) => cluster.start(id, ROOT)));
      await cluster.deposit("a", 1);
    });

    test(`a digest of ${name} refuses an edit`, async (t) => {
      const cluster = await started(t, IDS, root);
      await cluster.stop();
      await cluster.start("a", ROOT, EDITED).then(
        () => until("a to be suspended", () => cluster.comparisonOf("a")?.isSuspended),
        (error) => assert.equal(error.name, "DivergedError"),
      );
    });

    test(`a sole member of ${name} keeps the state of its stop through an upgrade with an edit`, async (t) => {
      const cluster = await started(t, ["a"], root);
      await cluster.start("a", ROOT, EDITED);
      assert.equal(await cluster.stores.a.read(), 900);
    });
  }

  test("a changed replay that 0.8.0 has served is not refused", async (t) => {
    const cluster = await started(t, IDS, BY_BYTES);
    await cluster.stop();
    for (const build of [BY_BYTES, ROOT, ROOT]) {
      await Promise.all(IDS.map((id) => cluster.start(id, build, EDITED)));
      for (const id of IDS) assert.equal(await cluster.stores[id].read(), 0);
      await cluster.stop();
    }
  });
});
