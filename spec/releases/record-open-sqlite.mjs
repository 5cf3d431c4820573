// Records the fixtures that need `openSqlite`, or a writer of a format below 6. It runs only in a built checkout of
// 63525528. The expected values come from what was acknowledged, never from reading the data back.
// Usage: node spec/releases/record-open-sqlite.mjs <folder> [<name>...]
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { basename, join } from "node:path";
import { ActionRefusedError } from "rxraft";
import { connect } from "rxraft/client";
import { storeHandler } from "rxraft/ops";
import { saveBackup } from "rxraft/recovery";
import { openSqlite } from "rxraft/sqlite";
import { APPS, library, openStore, show } from "./apps.mjs";
import { freePorts, lockRoutes, PATIENCE_MS, reserveFixturePorts, scratch, sleep } from "./common.mjs";
import { pathIn } from "./releases.mjs";
import { remindersProgram } from "./reminders.mjs";

const CALM = { electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000, requestTimeoutMs: PATIENCE_MS };
const REMINDERS = remindersProgram({ isRenamed: false });

const FIXTURES = {
  async "open-sqlite-closed"(folder) {
    const cluster = await migratedLibrary(peersAt(20914, "a"));
    return cluster.close(folder);
  },

  async "open-sqlite-log-without-its-database"(folder) {
    const cluster = await migratedLibrary(peersAt(20915, "a"));
    return cluster.loseDatabase(folder);
  },

  async "backup-of-open-sqlite"(folder) {
    const cluster = await migratedLibrary(peersAt(20916, "a"));
    return cluster.backUp(folder);
  },

  async "open-sqlite-three-one-behind-a-snapshot"(folder) {
    const cluster = await Cluster.open(peersAt(20945, "abc"), library.program(2));
    await cluster.fill("seen by all");
    await cluster.stopMember("c");
    await cluster.fill("snapshot");
    await cluster.compact();
    await cluster.fill("log");
    return cluster.kill(folder);
  },

  /** It has no logged migration, so it keeps the rules of the example of 0.1.0. */
  async "open-sqlite-of-the-copied-example-continued"(folder) {
    const { live, expected } = unpack("558c4bf2", "sqlite-of-the-copied-example");
    const cluster = new Cluster(expected.peers, live);
    Object.assign(cluster, { rows: expected.rows, locks: expected.locks });
    cluster.keys.push(expected.keyed);
    await cluster.start(library.program(expected.version));
    await cluster.call("add", "continued", null);
    return cluster.kill(folder);
  },

  async "open-sqlite-own-timers-closed"(folder) {
    const cluster = await Cluster.open(peersAt(20917, "a"), REMINDERS);
    await cluster.fill("only");
    return { ...(await cluster.close(folder)), kind: "ownTimers", isClosed: true };
  },

  async "open-sqlite-own-timers-three-one-behind"(folder) {
    const cluster = await Cluster.open(peersAt(20987, "abc"), REMINDERS);
    await cluster.fill("seen by all");
    await cluster.stopMember("c");
    await cluster.fill("log");
    return { ...(await cluster.kill(folder)), kind: "ownTimers" };
  },

  async "backup-of-open-sqlite-own-timers"(folder) {
    const cluster = await Cluster.open(peersAt(20918, "a"), REMINDERS);
    await cluster.fill("saved");
    return { ...(await cluster.backUp(folder)), kind: "ownTimers" };
  },

  async "open-sqlite-edited-log-without-its-database"(folder) {
    const cluster = await Cluster.open(peersAt(20948, "a"), library.program(1));
    await cluster.fill("log");
    return { ...(await cluster.loseDatabase(folder)), kind: "editedLog" };
  },

  /** The member learns only after its election that the calls are committed. */
  async "open-sqlite-edited-tail-after-a-power-cut"(folder) {
    const cluster = await Cluster.open(peersAt(20949, "a"), library.program(1));
    await cluster.fill("snapshot");
    await cluster.compact();
    await cluster.stop();
    const synced = ["state/db.sqlite", "commit"].map((file) => [file, readFileSync(join(cluster.live, "a", file))]);
    await cluster.start(library.program(1));
    await cluster.fill("tail");
    const expected = await cluster.kill(folder);
    for (const [file, bytes] of synced) writeFileSync(join(folder, "a", file), bytes);
    for (const suffix of ["wal", "shm"]) rmSync(join(folder, `a/state/db.sqlite-${suffix}`), { force: true });
    return { ...expected, kind: "editedLog" };
  },

  "store-three-of-14a46ae-never-upgraded": (folder) =>
    continuedStore(folder, "14a46ae", "store-three-one-behind-a-snapshot"),

  "store-of-0.1.0-never-upgraded": (folder) => continuedStore(folder, "558c4bf2", "store-of-the-release-before"),
};

/** Members of `openSqlite`. It follows the rows, the outcomes of keys and the claims that were acknowledged. */
class Cluster {
  rows = { add: [] };
  keys = [];
  locks = {};
  #members = {};

  constructor(peers, live = scratch()) {
    Object.assign(this, { peers, live });
  }

  static async open(peers, program) {
    const cluster = new Cluster(peers);
    cluster.rows[program === REMINDERS ? "remind" : "lend"] = [];
    await cluster.start(program);
    return cluster;
  }

  get db() {
    return this.#members.a;
  }

  async start(program) {
    const { peers, live } = this;
    this.program = program;
    const open = (id) => openSqlite({ node: { id, peers, dataDir: join(live, id), ...CALM }, ...program });
    await Promise.all(Object.keys(peers).map(async (id) => (this.#members[id] = await open(id))));
  }

  async call(name, ...args) {
    this.rows[name].push(await this.db.run(name, ...args));
    return this.rows[name].at(-1);
  }

  /** Calls as the member and as ann, with and without keys. SQLite refuses some of the calls. */
  async fill(place) {
    const { db } = this;
    const { id } = await this.call("add", `${place}: Grüße, 世界 🙂`, Uint8Array.of(0, 255));
    await assert.rejects(db.run("add", null, null), ActionRefusedError);
    for (const name of ["lend", "remind"].filter((each) => each in this.program.transactions)) {
      await this.call(name, id);
      await assert.rejects(db.run(name, 999), /FOREIGN KEY/);
    }
    await whileServed(db, async (port, ann) => {
      await this.#keyed(db, null, place, `${place} of the member`);
      await this.#keyed(ann, "ann", place, `${place} of ann`);
      await this.#keyed(ann, "ann", `${place}, refused`, `${place} of ann`);
      const claim = { id: `claim-of-ann-${this.keys.length}-0123456789`, owner: "ann", user: "ann", ttlMs: 3_600_000 };
      const routes = lockRoutes(port, "/store", { authorization: "Bearer ann" });
      const { status, token } = await routes.put(place, { claim: claim.id, owner: claim.owner, ttlMs: claim.ttlMs });
      assert.equal(status, 200);
      this.locks[place] = [{ ...claim, token }];
    });
    await this.call("add", `${place}, last`, null);
  }

  async #keyed(caller, user, key, title) {
    const action = ["add", title, null];
    const outcome = await caller.dispatch(action, { key }).then(
      ({ index, value }) => {
        this.rows.add.push(value);
        return show({ index, value });
      },
      (error) => {
        assert.match(error.message, /UNIQUE/);
        return error.code;
      },
    );
    this.keys.push({ user, key, action, outcome });
  }

  async compact() {
    for (const { node } of Object.values(this.#members)) await node.compactLog((await node.takeSnapshot()).last.index);
  }

  async stopMember(id) {
    await this.#members[id].node.read();
    await this.#members[id].stop();
    delete this.#members[id];
  }

  async stop() {
    await Promise.all(Object.values(this.#members).map((db) => db.stop()));
    this.#members = {};
  }

  async close(folder) {
    await this.stop();
    cpSync(this.live, folder, { recursive: true });
    return this.#expected();
  }

  async kill(folder) {
    await copyIdle(this.live, folder);
    await this.stop();
    return this.#expected();
  }

  async loseDatabase(folder) {
    assert.equal(this.db.metrics.value.compacted.index, 0, "the log has lost its beginning");
    const expected = await this.kill(folder);
    rmSync(join(folder, "a/state"), { recursive: true });
    return expected;
  }

  async backUp(folder) {
    await saveBackup(this.db.node, join(folder, "backup"));
    await this.stop();
    return this.#expected();
  }

  #expected() {
    const { peers, rows, keys, locks } = this;
    return { kind: "sqlite", peers, version: this.program.migrations.length, rows, keys, locks };
  }
}

/** Has calls before and after its second migration, whose first text SQLite has refused. */
async function migratedLibrary(peers) {
  const cluster = await Cluster.open(peers, library.program(1));
  await cluster.fill("first");
  await cluster.stop();
  const program = library.program(2);
  await cluster.start({ ...program, migrations: [program.migrations[0], "CREATE TABLE books (twice)"] });
  await assert.rejects(cluster.db.migrate(2), /already exists/);
  await cluster.stop();
  await cluster.start(program);
  await cluster.db.migrate(2);
  await cluster.fill("second");
  return cluster;
}

/** Goes on with the ledger of an earlier release, without `rxraft upgrade`. */
async function continuedStore(folder, release, name) {
  const { live, expected } = unpack(release, name);
  const { app, peers, ids } = expected;
  const stores = await Promise.all(ids.map((id) => openStore(app, { id, peers, dataDir: join(live, id), ...CALM })));
  let state = await stores[0].node.read();
  assert.equal(show(state), expected.state);
  for (let i = 0; i < 6; i++) {
    const action = { note: `continued ${i}`, value: new Date(i) };
    await stores[i % stores.length].dispatch(action);
    state = APPS[app].reducer(state, action);
    if (i === 2) await stores[0].node.takeSnapshot();
  }
  await copyIdle(live, folder);
  const { machine, format } = stores[0].metrics.value.versions.agreed;
  assert.ok(format < 6, `the format has risen to ${format}`);
  await Promise.all(stores.map((store) => store.stop()));
  return { kind: "store", app, peers, ids, state: show(state), versions: { machine, format }, isStrict: true };
}

async function whileServed(db, use) {
  const [port] = await freePorts(1);
  const remote = storeHandler(db, { authorize: () => ({ user: "ann", allow: true, locks: true }), basePath: "/store" });
  const server = createServer(remote);
  await once(server.listen(port, "127.0.0.1"), "listening");
  const ann = await connect(`http://127.0.0.1:${port}/store`, { token: "ann", state: false, timeoutMs: PATIENCE_MS });
  await use(port, ann);
  await ann.stop();
  remote.close();
  server.close().closeAllConnections();
}

function unpack(release, name) {
  const live = scratch();
  execFileSync("tar", ["-xzf", pathIn(release, "fixtures", `${name}.tar.gz`)], { cwd: live });
  const expected = JSON.parse(readFileSync(join(live, "expected.json"), "utf8"));
  rmSync(join(live, "expected.json"));
  return { live, expected };
}

/** Copies what `kill -9` would leave of idle members. */
async function copyIdle(live, folder) {
  await sleep(1500); // nothing reports that the writes in the background are over
  cpSync(live, folder, { recursive: true, filter: (path) => !/lock-|\.tmp|-shm$/.test(basename(path)) });
}

function peersAt(firstPort, ids) {
  return Object.fromEntries([...ids].map((id, i) => [id, `127.0.0.1:${firstPort + i}`]));
}

const [target, ...names] = process.argv.slice(2);
await reserveFixturePorts();
for (const name of names.length > 0 ? names : Object.keys(FIXTURES)) {
  const folder = scratch();
  writeFileSync(join(folder, "expected.json"), JSON.stringify(await FIXTURES[name](folder), null, 2));
  const flags = ["--owner=0", "--group=0", "--numeric-owner", "--exclude=lock-*"];
  const archive = execFileSync("tar", ["-czf", "-", ...flags, "."], { cwd: folder, maxBuffer: Infinity });
  writeFileSync(join(target, `${name}.tar.gz`), archive);
  console.log(`Wrote ${name}`);
}
