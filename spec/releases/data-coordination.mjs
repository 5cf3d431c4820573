// The part of data.check.mjs that concerns locks, schedules and the keys of actions, as clients see them.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, cronCoordinator, onSchedule } from "rxraft/client";
import { opsHandler, storeHandler } from "rxraft/ops";
import { show } from "./apps.mjs";
import { call, freePorts, lockRoutes, PATIENCE_MS } from "./common.mjs";
import { interrupt } from "./interrupt.mjs";

const PATIENT = { timeoutMs: PATIENCE_MS };

/** @param round `isLast` lets the check use up the claims */
export async function checkServiceCoordination(port, expected, round) {
  await checkLocks(port, expected.locks, round);
  await withClient(port, (store) => checkSchedules(port, store, expected));
}

/** Gives `check` a client of `rxraft serve`. */
export async function withClient(port, check) {
  const store = await connect(`http://127.0.0.1:${port}/store`, { state: false, ...PATIENT });
  await check(store).finally(() => store.stop());
}

/** A slot whose attempts were all ended by clean stops runs again. */
export async function checkInterrupted(store, [slot, attempt]) {
  assert.deepEqual(await interrupt(onSchedule, store), [slot, attempt + 1]);
}

export function checkStoreCoordination(store, expected, round) {
  return whileServed(store, {}, async (port, ann) => {
    await checkLocks(port, expected.locks, round);
    await checkSchedules(port, store, expected);
    for (const { user, ...keyed } of expected.keys) await checkKey(user === null ? store : ann, keyed);
  });
}

/** A fixture has either one key of ann as `keyed`, or `keys`, among which a UNIQUE constraint has refused one. */
export function checkDatabaseCoordination(db, { locks, keyed, keys = [keyed] }, round) {
  return whileServed(db, { state: false }, async (port, ann) => {
    await checkLocks(port, locks, round);
    for (const { user, key, action, outcome } of keys) {
      const answer = await (user === null ? db : ann).dispatch(action, { key, ...PATIENT }).then(
        ({ index, value }) => show({ index, value }),
        ({ code, message }) => (message.includes("UNIQUE") ? code : message),
      );
      assert.equal(answer, outcome, `the outcome of the key ${key}`);
    }
  });
}

/** Serves the store under the routes of `rxraft serve`, and connects the user ann with `options`. */
async function whileServed(store, options, check) {
  const [port] = await freePorts(1);
  const remote = storeHandler(store, { authorize, basePath: "/store" });
  const ops = opsHandler(store, { authorize: () => "read" });
  const server = createServer((request, response) =>
    (request.url.startsWith("/store") ? remote : ops)(request, response),
  );
  await once(server.listen(port, "127.0.0.1"), "listening");
  let ann;
  try {
    ann = await connect(`http://127.0.0.1:${port}/store`, { token: "ann", ...options, ...PATIENT });
    await check(port, ann);
  } finally {
    await ann?.stop();
    remote.close();
    server.close().closeAllConnections();
  }
}

/** A token is the name of a user with a grant. */
function authorize({ headers }) {
  const user = headers.authorization?.slice("Bearer ".length);
  return user === undefined ? "write" : { user, view: ({ count }) => count, allow: true, locks: true };
}

/** @param locks maps a name to its claims, the holder first */
async function checkLocks(port, locks, { isLast }) {
  const routesOf = (user) => lockRoutes(port, "/store", user === null ? {} : { authorization: `Bearer ${user}` });
  const brief = (claims) => claims.map(({ owner, user, ttlMs, token = null }) => ({ owner, user, ttlMs, token }));
  const listed = await routesOf(null).list();
  assert.deepEqual(listed.map(({ name }) => name).sort(), Object.keys(locks).sort());
  for (const { name, holder, queue } of listed) {
    assert.deepEqual(brief([holder, ...queue]), brief(locks[name]), `the claims of ${name}`);
    const { error } = await routesOf(null).put(name, { claim: "an-intruder-0123456789", queue: false });
    assert.equal(error?.code, "taken", `a try of ${name}`);
    // The holder renews its claim. In the last round, each claim is released in turn. The id of a member's is unknown.
    let lastToken = holder.token - 1;
    for (const { id, user, ttlMs, token } of locks[name].slice(0, isLast ? undefined : 1)) {
      if (id === null) break;
      const answer = await routesOf(user).put(name, {
        claim: id,
        ttlMs,
        ...(token === null ? { queue: false } : { token }),
      });
      const isGranted = answer.status === 200 && (token === null ? answer.token > lastToken : answer.token === token);
      assert.ok(isGranted, `the claim ${id} of ${name} gets ${answer.status} ${answer.text}`);
      lastToken = answer.token;
      if (isLast) await routesOf(user).release(name, id);
    }
  }
}

/** Each schedule has its progress, and no fire of node-cron runs again. */
async function checkSchedules(port, store, { slots, fires }) {
  const { items } = (await call(port, "GET", "/application.json")).json.application.schedules;
  for (const [name, progress] of Object.entries(slots)) {
    const { lastSlot, attempt } = items.find((item) => item.name === name) ?? {};
    assert.deepEqual({ lastSlot, attempt }, progress, `the schedule ${name}`);
  }
  for (const fire of fires) assert.equal(await cronCoordinator(store).shouldRun(fire), false, `${fire} runs again`);
}

/** The same action gets its stored outcome, and another one is refused. */
async function checkKey(store, { key, action, outcome }) {
  const outcomeOf = (each) =>
    store.dispatch(each, { key, ...PATIENT }).then(
      ({ index, term, value }) => show({ index, term, value }),
      (error) => error.code,
    );
  assert.equal(await outcomeOf(action), outcome, `the outcome of the key ${key}`);
  assert.equal(await outcomeOf({ note: "another action", value: 0 }), "RAFT_KEY_REUSED");
}
