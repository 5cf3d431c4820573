/**
 * The last release hashes timers by their bytes, and may have served a changed replay. Neither may stop a member whose
 * state is right, during an upgrade or a rollback. Usage: node spec/releases/digests.mjs
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { builtLastRelease } from "./build-release.mjs";
import { freePorts, PATIENCE_MS, ROOT, scratch, until } from "./common.mjs";
import { load } from "./load.mjs";

const OLD = (await builtLastRelease()).root;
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

describe("with waiting timers", { concurrency: true }, () => {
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

  test("a member whose timers have other bytes is not stopped by members of the last release", async (t) => {
    const cluster = await started(t, IDS);
    await cluster.start("a", ROOT);
    await cluster.deposit("b", 1);
    await cluster.start("a", ROOT, REORDERED);
    for (const leader of ["b", "a"]) {
      await cluster.deposit(leader, 1, "differ");
      await until("b to see a outvoted", () => cluster.comparisonOf("b").outvoted.includes("a"));
    }
    assert.equal(await cluster.stores.a.read(), 903);
    for (const id of ["b", "c"]) await cluster.start(id, ROOT);
    await cluster.deposit("a", 1);
  });

  test("a digest of the last release refuses an edit", async (t) => {
    const cluster = await started(t, IDS);
    await cluster.start("a", ROOT, EDITED).then(
      () => until("a to be suspended", () => cluster.comparisonOf("a")?.isSuspended),
      (error) => assert.equal(error.name, "DivergedError"),
    );
  });

  test("a changed replay that the last release has served is not refused", async (t) => {
    const cluster = await started(t, IDS);
    await cluster.stop();
    for (const build of [OLD, ROOT, ROOT]) {
      await Promise.all(IDS.map((id) => cluster.start(id, build, EDITED)));
      for (const id of IDS) assert.equal(await cluster.stores[id].read(), 0);
      await cluster.stop();
    }
  });

  test("a sole member keeps the state of its stop through an upgrade with an edit", async (t) => {
    const cluster = await started(t, ["a"]);
    await cluster.start("a", ROOT, EDITED);
    assert.equal(await cluster.stores.a.read(), 900);
  });
});
