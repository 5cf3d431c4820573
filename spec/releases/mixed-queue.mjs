/** Members of two builds compete for one lock under long queues, in virtual time. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { ROOT } from "./common.mjs";
import { load } from "./load.mjs";

const IDS = ["a", "b", "c"];
const TTL_MS = 2_000;
const { MemoryNetwork } = load(ROOT, "rxraft");
const { VirtualClock } = load(ROOT, "rxraft/testing");

/** The clock of a thread that runs no callback while it is blocked. */
function threadOf(clock) {
  let busyUntil = 0;
  const now = () => Math.max(clock.now(), busyUntil);
  function schedule(ms, callback) {
    const run = () =>
      busyUntil > clock.now() + 1e-6 ? (cancel = clock.schedule(now() - clock.now(), run)) : callback();
    let cancel = clock.schedule(now() - clock.now() + Math.max(0, ms), run);
    return () => cancel();
  }
  const wallTime = () => Math.floor(clock.wallTime() - clock.now() + now());
  return {
    now,
    wallTime,
    schedule,
    yield: (callback) => schedule(0, callback),
    block: (ms) => (busyUntil = now() + ms),
  };
}

/** Stores draw their jitter and their ids from these two sources. With them, a seed decides the whole run. */
function seedChance(seed) {
  let draws = 0;
  const next = () => createHash("sha256").update(`${seed} ${draws++}`).digest().readUInt32LE();
  Math.random = () => next() / 2 ** 32;
  globalThis.crypto.getRandomValues = (array) => Object.assign(array, Array.from(array, next));
}

/**
 * Throws if two members hold the lock at once.
 * @returns the number of grants, and of the seconds in which a lock was held behind a queue longer than its TTL.
 */
export async function competeUnderQueues(oldRoot, seed) {
  seedChance(seed);
  let state = seed;
  const pick = (choices) => choices[((state = (Math.imul(state, 1103515245) + 12345) >>> 0) >>> 16) % choices.length];
  const clock = new VirtualClock();
  const network = new MemoryNetwork({ seed, clock });
  const costsMs = { a: 0, b: 0, c: 0 };
  const roots = [oldRoot, ROOT, pick([oldRoot, ROOT])];
  async function open(id, at) {
    const { openReplicated, MemoryStorage } = load(roots[(at + seed) % 3], "rxraft");
    const thread = threadOf(clock);
    const peers = Object.fromEntries(IDS.map((each) => [each, each]));
    const wiring = { storage: new MemoryStorage(), transport: network.transport(), clock: thread, seed: 3 * seed + at };
    const reducer = (count) => (thread.block(costsMs[id]), count + 1);
    return openReplicated({ node: { id, peers, ...wiring }, reducer, initial: 0 });
  }
  async function drive(work) {
    let isOver = false;
    const ending = work.finally(() => (isOver = true));
    ending.catch(() => undefined); // it is returned below
    while (!isOver) await clock.advance(100);
    return ending;
  }
  const stores = await drive(Promise.all(IDS.map(open)));
  const [locks, counts] = [[], { grants: 0, heldBehindQueue: 0 }];
  let isCompeting = true;
  const expected = (error) => assert.match(error.code, /^RAFT_/);
  async function compete(store, at) {
    while (isCompeting) {
      const lock = await store.lock("door", { ttlMs: TTL_MS }).catch(expected);
      if (lock !== undefined) {
        assert.ok(!locks.some((other) => other?.held), `seed ${seed}: two members hold the lock`);
        [locks[at], counts.grants] = [lock, counts.grants + 1];
        await new Promise((resolve) => (lock.held ? lock.signal.addEventListener("abort", resolve) : resolve()));
      }
      await new Promise((resolve) => clock.schedule(100, resolve));
    }
  }
  const competing = Promise.allSettled(stores.map(compete));
  for (let round = 0; round < 8; round += 1) {
    network.heal();
    await clock.advance(pick([1_000, 8_000]));
    for (const id of IDS) costsMs[id] = pick([0, 5, 20, 20]);
    const writer = pick(stores);
    for (let left = pick([250, 400]); left > 0; left -= 1) writer.dispatch(0, { timeoutMs: 60_000 }).catch(expected);
    for (let second = 0; second < 6; second += 1) {
      const holder = locks.findIndex((lock) => lock?.held);
      if (holder >= 0 && pick([true, false, false, false])) network.isolate(IDS[holder]);
      else if (pick([true, false, false])) network.heal();
      await clock.advance(1_000);
      const { committed, applied } = stores[holder]?.metrics.value ?? {};
      if (locks[holder]?.held && (committed.index - applied.index) * costsMs[IDS[holder]] > TTL_MS)
        counts.heldBehindQueue += 1;
    }
  }
  isCompeting = false;
  await drive(Promise.all(stores.map((store) => store.stop())));
  for (const { status, reason } of await drive(competing)) if (status === "rejected") throw reason;
  return counts;
}
