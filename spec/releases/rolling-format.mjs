// The steps of a rolling upgrade that concern the format of the cluster.
import assert from "node:assert/strict";
import { connect } from "rxraft/client";
import { cliOf, FinalError, finish, PATIENCE_MS, ROOT, sleep, until } from "./common.mjs";
import { IDS, othersOf } from "./three-nodes.mjs";

/** The format that locks, keys and the actions of remote stores need. */
export const LOCK_FORMAT = 2;
/** The format of the first release that logs `initial`, compares states, and has TTLs and watches. */
export const COMPARISON_FORMAT = 3;
const BRIEFLY = { timeoutMs: 1000 };
const PATIENT = { timeoutMs: PATIENCE_MS };
const REFUSED = { key: "refused", value: "x" };

/** While only c is old, each call that needs the format fails and names c. A remote store shows the state all the same. */
export async function checkRefusals(cluster) {
  const isStore = cluster.kind === "store";
  const remote = await connect(`${cluster.urlOf("a")}/store`, { state: isStore, ...PATIENT });
  // A failed `lock` goes on withdrawing its claim for one TTL.
  const lock = { ...BRIEFLY, ttlMs: 1000 };
  const calls = { "a remote lock": () => lockAsNewClient(cluster, lock) };
  if (isStore)
    Object.assign(calls, {
      "a remote dispatch": () => remote.dispatch(REFUSED, BRIEFLY),
      "a member's lock": () => cluster.send("a", "POST", "/lock/door", lock),
      "a member's key": () => cluster.send("a", "POST", "/dispatch", [REFUSED, { ...BRIEFLY, key: "once" }]),
    });
  await Promise.all(Object.entries(calls).map(([what, call]) => failsNamingC(what, call)));
  if (isStore) {
    const keysIn = (groups) => Object.values(groups).flatMap(Object.keys);
    const keys = keysIn(await remote.read(PATIENT));
    assert.ok(!keys.includes(REFUSED.key), "a refused action has taken effect");
    await until("the remote state to follow the writes", () => keysIn(remote.state.value).length > keys.length);
  }
  await remote.stop();
}

/** A client's timeout quotes its latest failure, which could be the withdrawal of its previous claim. */
async function lockAsNewClient(cluster, options) {
  const remote = await connect(`${cluster.urlOf("a")}/store`, { state: false, ...PATIENT });
  await remote.lock("door", options).finally(() => remote.stop());
}

/** The call must never succeed. Its error may name others too, until their reports have reached the leader. */
async function failsNamingC(what, call) {
  const outcome = await until(`${what} to fail because of c`, () =>
    call().then(
      () => "success",
      (error) => {
        if (/needs format 2 of rxraft on every member, but (c did not report it|the leader c )/.test(error.message))
          return "failure";
        throw error;
      },
    ),
  );
  assert.equal(outcome, "failure", `${what} has succeeded, although c can't apply it`);
}

/** Once all members are upgraded, the format stays. A lock raises it only as far as it must. Returns the holder. */
export async function checkFirstLock(cluster, oldFormat) {
  await checkFormat(cluster, oldFormat);
  const urls = IDS.map((id) => `${cluster.urlOf(id)}/store`);
  const remote = await connect(urls, { state: false, ...PATIENT });
  const lock = await remote.lock("door", { ...PATIENT, ttlMs: 3_600_000 });
  await checkFormat(cluster, Math.max(oldFormat, LOCK_FORMAT));
  if (cluster.kind === "store") {
    const dispatch = () => remote.dispatch({ key: "accepted", value: "x" }, { ...PATIENT, key: "once", lock });
    assert.deepEqual(await dispatch(), await dispatch());
  }
  return remote;
}

/** `rxraft upgrade` raises the format to the newest one of this build. Returns that format. */
export async function checkUpgrade(cluster) {
  const { format } = (await cluster.metricsOf("a")).versions.own;
  const flags = ["--endpoint", cluster.urlOf("a"), "--timeout-s", String(PATIENCE_MS / 1000), "--json"];
  const { code, out, err } = await finish([cliOf(ROOT), "upgrade", ...flags]);
  assert.equal(code, 0, err);
  assert.equal(JSON.parse(out).format, format);
  await checkFormat(cluster, format);
  return format;
}

async function checkFormat(cluster, format) {
  for (const id of IDS) {
    const agreed = async () => (await cluster.metricsOf(id)).versions.agreed.format;
    await until(`${id} to agree on format ${format}`, async () => (await agreed()) >= format);
    assert.equal(await agreed(), format, "the format has risen further than anything needed");
  }
}

/**
 * Starts the old build after the format has risen: first on the log of this build, then on its snapshot. It stops applying
 * with an `OutdatedError` when it meets the format. It harms neither the cluster nor its own data, with which this build
 * goes on. Call it while the first lock is held.
 *
 * A store that has now logged its state must stop. Any other cluster may have written nothing new; its old build must
 * then have the right keys.
 */
export async function checkOldBuild(cluster, oldRoot, oldFormat) {
  const mustStop = cluster.kind === "store" && oldFormat < COMPARISON_FORMAT;
  // A store writes its first entry of format 3 once a check has found all members equal. The old build would prevent that.
  await until("equal states", async () => (await cluster.metricsOf("b")).comparison.verdict === "equal");
  for (const place of ["log", "snapshot"]) {
    await cluster.writesThrough(["b"]);
    if (place === "snapshot") await cluster.compact("b");
    await cluster.runs.b.stop();
    const keys = await cluster.keysOf("a");
    const { committed } = await cluster.metricsOf("a");
    const run = cluster.launch("b", oldRoot);
    const { isOutdated } = await until(`the old build to meet the format in its ${place}`, async () => {
      if (run.isOver) throw new FinalError(`the old build has ended: ${run.err || run.out}`);
      const metrics = await cluster.metricsOf("b");
      const hasReadAll = !mustStop && metrics.applied.index >= committed.index;
      return (metrics.isOutdated || hasReadAll) && metrics;
    });
    await (isOutdated ? checkStopped(cluster, run) : checkKeysAndStop(cluster, run, keys));
    await cluster.up("b", ROOT);
    assert.match((await cluster.send("b", "GET", "/store/locks")).text, /"door"/);
  }
}

async function checkStopped(cluster, run) {
  const read = await cluster
    .send("b", "GET", "/kv")
    .then(() => assert.fail("the old build has answered a read"), String);
  await cluster.writesThrough(othersOf("b"));
  assert.equal(await run.stop(), 0, run.err);
  // The service writes the reason to its log.
  assert.match(cluster.kind === "store" ? read : run.out + run.err, /OutdatedError|upgrade rxraft/);
}

async function checkKeysAndStop(cluster, run, keys) {
  const found = await cluster.keysOf("b");
  for (const [key, value] of Object.entries(keys))
    assert.deepEqual(found[key], value, `the old build has another ${key}`);
  assert.equal(await run.stop(), 0, run.err);
}

/** A session that a build without locks has opened. It writes through all nodes in turn, and repeats each command once. */
export class OldSession {
  #cluster;
  #session;
  #sequence = 0;
  #isWriting = true;
  #writing;

  static async open(cluster) {
    const own = new OldSession();
    own.#cluster = cluster;
    // Before the format rises, sessions expire by the latest wall time in the log. This stops that time for the run.
    own.#session = (await own.#propose({ type: "openSession", wallTime: Date.now() + 3_600_000 })).session;
    own.#writing = own.#keepWriting();
    return own;
  }

  /** Waits for a write that begins after this call, and leaves the session idle. */
  async writeLast() {
    const next = this.#sequence + 2;
    await until("the old session to write", () => this.#sequence >= next);
    this.#isWriting = false;
    await this.#writing;
  }

  async checkExpiry() {
    const hasExpired = async () => (await this.#cluster.send("a", "GET", "/expired")).json.includes(this.#session);
    await until("the old session to expire", hasExpired);
    assert.equal((await this.#cluster.keysOf("a")).session[1], this.#sequence, "a command was lost or doubled");
    assert.deepEqual(await this.#write(this.#sequence + 1), { type: "refused", reason: "noSession" });
  }

  async #keepWriting() {
    for (; this.#isWriting; this.#sequence++, await sleep(250)) {
      const result = await this.#write(this.#sequence + 1);
      assert.equal(result.type, "applied", `the old session has got ${JSON.stringify(result)}`);
      assert.deepEqual(await this.#write(this.#sequence + 1), result);
    }
  }

  #write(sequence) {
    const numbers = { session: this.#session, sequence, ackedThrough: sequence - 1, wallTime: Date.now() };
    return this.#propose({ type: "command", ...numbers, command: { key: "session", value: "x" } });
  }

  #propose(command) {
    let tries = this.#sequence;
    const attempt = async () => (await this.#cluster.send(IDS[tries++ % 3], "POST", "/propose", command)).json.value;
    return until("an answer for the old session", attempt);
  }
}
