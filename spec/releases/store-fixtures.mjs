// Makes the fixtures of the library. Each function fills a folder, and returns what data.check.mjs must find there.
// The expected values come from what was acknowledged, never from reading the data back.
import assert from "node:assert/strict";
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { ActionRefusedError, openRaftNode, systemClock, waitFor } from "rxraft";
import { recoverAddresses, restoreBackup, saveBackup } from "rxraft/recovery";
import { d1Of } from "rxraft/sqlite";
import { openAlarms } from "./alarms.mjs";
import { APPS, openStore, show, tickets } from "./apps.mjs";
import { PATIENCE_MS, scratch, until } from "./common.mjs";
import { openDepot, outcomeOf, runPipe } from "./depot.mjs";
import { openGallery, playRound as playGalleryRound } from "./gallery.mjs";
import { openSqliteOptions, playRound, rowsAfter } from "./sqlite-options.mjs";

const CALM = { electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000, requestTimeoutMs: PATIENCE_MS };
const PATIENT = { timeoutMs: PATIENCE_MS };

/** Actions of the ledger with every kind of value that the default codec has. */
const RICH = [
  { note: "text", value: "Grüße, 世界 🙂" },
  { note: "numbers", value: [0, -1, 127, 128, -129, 65536, 2 ** 32, -(2 ** 40), 2 ** 53 - 1, 0.1, 1e300] },
  { note: "dates", value: [0, 1_700_000_000_123, -1_000_000_000_001, 2 ** 42 + 7].map((ms) => new Date(ms)) },
  { note: "bigints", value: [5n, -5n, 2n ** 63n - 1n, 2n ** 64n - 1n] },
  { note: "bytes", value: Uint8Array.of(0, 255, 7) },
  { note: "empty", value: { nothing: null, missing: undefined, list: [], flag: false } },
  { refuse: true },
];

export const STORE_FIXTURES = {
  async "store-one-log"(folder) {
    const { stores, put, save } = await openCluster("ledger", peersAt(20900, "a"));
    for (const action of RICH) await put(stores.a, action);
    return { ...(await save(folder)), actions: { from: 1, count: RICH.length } };
  },

  async "store-one-snapshot-segments"(folder) {
    const snapshotPolicy = { entries: 50, keepEntries: 45 };
    const { stores, put, save } = await openCluster("ledger", peersAt(20901, "a"), { snapshotPolicy });
    for (const action of RICH) await put(stores.a, action);
    for (let i = 0; i < 60; i++) await put(stores.a, plain(i, 16_000));
    await waitFor(stores.a.node, ({ compacted }) => compacted.index > 0, PATIENT);
    const { index } = await put(stores.a, plain(60));
    // The log begins before the last entry of the snapshot.
    const from = stores.a.node.metrics.value.compacted.index + 1;
    return { ...(await save(folder)), actions: { from, count: index - from + 1 } };
  },

  async "store-one-torn-tail"(folder) {
    const { stores, put, save } = await openCluster("ledger", peersAt(20902, "a"));
    for (let i = 0; i < 5; i++) await put(stores.a, plain(i));
    // This action is not expected: a power cut loses two sectors of its write.
    await stores.a.dispatch({ note: "torn", value: "T".repeat(3000) });
    const expected = await save(folder);
    const file = join(folder, "a/log-0000000001");
    const bytes = readFileSync(file);
    const sector = Math.ceil(bytes.indexOf("TTTTTTTT") / 512) * 512;
    writeFileSync(file, bytes.fill(0, sector, sector + 1024));
    rmSync(join(folder, "a/commit")); // a write that a power cut has torn was never stored as committed
    return expected;
  },

  async "store-three-one-behind-a-snapshot"(folder) {
    const { stores, put, save } = await openCluster("ledger", peersAt(20903, "abc"));
    const { a, b, c } = stores;
    for (const action of RICH) await put(c, action);
    await a.node.read();
    await a.stop();
    for (let i = 0; i < 10; i++) await put(i % 2 ? b : c, plain(i));
    for (const { node } of [b, c]) await node.compactLog((await node.takeSnapshot()).last.index);
    for (let i = 10; i < 15; i++) await put(i % 2 ? b : c, plain(i));
    return save(folder);
  },

  async "store-three-members-changed"(folder) {
    const { stores, open, put, save } = await openCluster("ledger", peersAt(20906, "abc"));
    const { a, b, c } = stores;
    const joined = peersAt(20909, "d");
    await put(a, plain(0));
    const d = await open("d", { listen: joined.d });
    await (await leaderOf([a, b, c])).node.changeMembership({ add: joined });
    await hasVoters(b, "abcd");
    await put(d, plain(1));
    await c.stop(); // c never hears that a has left
    await (await leaderOf([a, b, d])).node.changeMembership({ remove: ["a"] });
    await hasVoters(b, "bcd");
    await a.node.stop();
    for (let i = 2; i < 6; i++) await put(b, plain(i));
    return { ...(await save(folder, ["b", "c", "d"])), joined };
  },

  async "store-own-binary-codec"(folder) {
    const { stores, put, save } = await openCluster("floats", peersAt(20910, "a"));
    for (const amount of [5, 0, 2.5, 100]) await put(stores.a, amount);
    return save(folder);
  },

  async "store-long-idle-session"(folder) {
    let behindMs = 3_000_000;
    const clock = { ...systemClock, wallTime: () => Date.now() - behindMs };
    const { stores, put, save } = await openCluster("patient", peersAt(20911, "a"), { clock });
    for (const amount of [1, 10, 100]) {
      await put(stores.a, amount);
      behindMs -= 600_000;
    }
    return save(folder);
  },

  async "store-version-schedule-moved"(folder) {
    const { stores, put, save } = await openCluster("versioned", peersAt(20940, "a"));
    const { node } = stores.a;
    const schedules = { nightly: 1234, weekly: 5678 };
    await put(stores.a, 40);
    await node.propose({ type: "openSchedule", name: "nightly", slot: schedules.nightly });
    await node.takeSnapshot();
    await put(stores.a, 2);
    await node.propose({ type: "openSchedule", name: "weekly", slot: schedules.weekly });
    const expected = await save(folder);
    const peers = peersAt(20941, "a");
    await recoverAddresses(join(folder, "a"), peers);
    return { ...expected, schedules, peers };
  },

  async "backup-of-store"(folder) {
    const { stores, put, save } = await openCluster("ledger", peersAt(20942, "a"));
    for (const action of RICH) await put(stores.a, action);
    await saveBackup(stores.a.node, join(folder, "backup"));
    const expected = await save(folder);
    rmSync(join(folder, "a"), { recursive: true });
    return expected;
  },

  async "machine-with-sessions"(folder) {
    const peers = peersAt(20913, "a");
    const node = await openRaftNode({ id: "a", peers, dataDir: join(folder, "a"), stateMachine: tickets() });
    await leaderOf([{ node }]);
    const wallTime = Date.now();
    const { session } = (await node.propose({ type: "openSession", wallTime })).value;
    const state = ["ann", "bob"];
    const retries = state.map((command, i) => ({
      type: "command",
      session,
      sequence: i + 1,
      ackedThrough: 0,
      wallTime,
      command,
    }));
    await node.propose(retries[0]);
    await node.takeSnapshot();
    await node.propose(retries[1]);
    await node.stop();
    return { kind: "machine", peers, retries, state };
  },

  async "depot-keys-killed"(folder) {
    const depot = await Depot.open(peersAt(25912, "a"));
    await depot.fill("snapshot");
    await depot.compact();
    await depot.fill("log");
    return depot.kill(folder);
  },

  async "sqlite-depot-deferred-database-behind"(folder) {
    const depot = await Depot.open(peersAt(25913, "a"), { isSql: true });
    await depot.fill("snapshot");
    await depot.compact();
    await depot.store.stop();
    const checkpointed = readFileSync(join(depot.dataDir, "state/db.sqlite"));
    await depot.start();
    await depot.fill("log");
    await depot.putBeforeShelf("early", 2);
    await depot.fill("after the batch");
    const expected = await depot.kill(folder);
    // A power cut takes the database back to its last sync, so the next start must replay the batch.
    writeFileSync(join(folder, "a/state/db.sqlite"), checkpointed);
    for (const suffix of ["wal", "shm"]) rmSync(join(folder, `a/state/db.sqlite-${suffix}`), { force: true });
    return expected;
  },

  async "depot-final-state"(folder) {
    const depot = await Depot.open(peersAt(25914, "a"));
    await depot.fill("log");
    const expected = await depot.close(folder);
    assert.ok(existsSync(join(folder, "a/final-state")), "the stop has saved no final state");
    return { ...expected, isEdited: true };
  },

  async "depot-peers-out-of-date"(folder) {
    const peers = peersAt(25915, "ab");
    const [depot, b] = await Promise.all([
      Depot.open(peers),
      openDepot({ id: "b", peers, dataDir: scratch(), ...CALM }, {}),
    ]);
    await depot.fill("snapshot");
    await (await leaderOf([depot.store, b])).node.changeMembership({ remove: ["b"] });
    await hasVoters(depot.store, "a");
    await b.stop();
    await depot.fill("alone");
    // Without the first configuration in the log, only `rxraft.peers` says what the option was.
    await depot.compact();
    return { ...(await depot.close(folder)), addedPeers: peersAt(25917, "c") };
  },

  async "sqlite-depot-restored"(folder) {
    const { depot, piped } = await restoredDepot(peersAt(25918, "a"), { isSql: true });
    return { ...(await depot.close(folder)), piped };
  },

  async "backup-of-depot-restored"(folder) {
    const { depot, piped } = await restoredDepot(peersAt(25919, "a"));
    await saveBackup(depot.store.node, join(folder, "backup"));
    return { ...(await depot.close(scratch())), piped };
  },

  async "alarms-parked-killed"(folder) {
    const { store, live, expected } = await parkedAlarms(peersAt(25910, "a"));
    await copyIdle(live, folder, ["a"]);
    await store.stop();
    return expected;
  },

  async "backup-of-alarms-parked"(folder) {
    const { store, expected } = await parkedAlarms(peersAt(25911, "a"));
    await saveBackup(store.node, join(folder, "backup"));
    await store.stop();
    return expected;
  },

  "gallery-killed": (folder) => killedGallery(folder, peersAt(25920, "a"), false),

  "sqlite-gallery-killed": (folder) => killedGallery(folder, peersAt(25921, "a"), true),

  async "sqlite-compile-options-log-without-its-database"(folder) {
    const [live, peers, rounds] = [scratch(), peersAt(25909, "a"), ["first", "second"]];
    const db = await openSqliteOptions({ id: "a", peers, dataDir: join(live, "a"), ...CALM });
    for (const round of rounds) await playRound(db, round);
    assert.deepEqual(await db.query("rows"), rowsAfter(rounds));
    await copyIdle(live, folder, ["a"]);
    await db.stop();
    rmSync(join(folder, "a/state"), { recursive: true }); // so the next start runs every statement again
    return { kind: "sqliteOptions", peers, rounds };
  },
};

/** Opens a store for each peer, and follows the state that the acknowledged actions must give. */
async function openCluster(app, peers, options = {}) {
  const live = scratch();
  const stores = {};
  let state = APPS[app].initial;

  async function open(id, role) {
    stores[id] = await openStore(app, { id, ...CALM, ...role, ...options, dataDir: join(live, id) });
    return stores[id];
  }

  async function put(store, action) {
    if (action.refuse) return assert.rejects(store.dispatch(action), ActionRefusedError);
    const result = await store.dispatch(action);
    state = APPS[app].reducer(state, action);
    return result;
  }

  /** Copies what `kill -9` would leave of the idle nodes, and stops them. */
  async function save(folder, ids = Object.keys(peers)) {
    await copyIdle(live, folder, ids);
    await Promise.all(Object.values(stores).map((store) => store.stop()));
    return { kind: "store", app, peers, ids, state: show(state) };
  }

  await Promise.all(Object.keys(peers).map((id) => open(id, { peers })));
  return { stores, open, put, save };
}

/** The member `a` of the depot. It follows the items and the outcomes that were acknowledged. */
class Depot {
  #live = scratch();
  #items = [];
  #keys = [];
  #format;

  static async open(peers, { isSql = false } = {}) {
    const depot = Object.assign(new Depot(), { peers, isSql });
    await depot.start();
    return depot;
  }

  get dataDir() {
    return join(this.#live, "a");
  }

  async start() {
    this.store = await openDepot({ id: "a", peers: this.peers, dataDir: this.dataDir, ...CALM }, { isSql: this.isSql });
  }

  /** Uses one key as the member and as two users, and another for an action that is refused. */
  async fill(place) {
    const calls = [
      [`${place} of the member`, { key: place }],
      [`${place} of ann`, { key: place, user: "ann" }],
      [`${place} of Jörg`, { key: place, user: "Jörg" }],
      ["", { key: `${place}, refused 🙂` }],
    ];
    for (const [name, options] of calls) {
      this.#keys.push({ name, options, outcome: await outcomeOf(this.store, name, options) });
      if (name !== "") this.#items.push(name);
    }
    this.#format = this.store.metrics.value.versions.own.format;
  }

  async putBeforeShelf(name, shelf) {
    const d1 = d1Of(this.store);
    await d1.batch([
      d1.prepare("PRAGMA defer_foreign_keys = ON"),
      d1.prepare("INSERT INTO items (name, shelf) VALUES (?, ?)").bind(name, shelf),
      d1.prepare("INSERT INTO shelves VALUES (?)").bind(shelf),
    ]);
    this.#items.push(name);
  }

  async compact() {
    const { node } = this.store;
    const { index } = (await node.takeSnapshot()).last;
    await node.compactLog(index);
    await waitFor(node, ({ compacted }) => compacted.index === index, PATIENT);
  }

  /** Goes on as a new cluster, from a backup of this one. */
  async restore() {
    const backup = join(scratch(), "backup");
    await saveBackup(this.store.node, backup);
    await this.store.stop();
    this.#live = scratch();
    await restoreBackup(backup, { id: "a", peers: this.peers, dataDir: this.dataDir, lockWaitMs: 0 });
    await this.start();
  }

  async kill(folder) {
    await copyIdle(this.#live, folder, ["a"]);
    await this.store.stop();
    return this.#expected();
  }

  async close(folder) {
    await this.store.stop();
    cpSync(this.dataDir, join(folder, "a"), { recursive: true });
    return this.#expected();
  }

  #expected() {
    const { peers, isSql } = this;
    return { kind: "depot", peers, isSql, format: this.#format, items: this.#items, keys: this.#keys };
  }
}

/** The pipe `behind` owes the actions from before and after a restore. `piped` is what the pipe `ahead` has delivered. */
async function restoredDepot(peers, options) {
  const depot = await Depot.open(peers, options);
  await depot.store.query("items"); // waits for the migration, which only one of the pipes might get otherwise
  const behind = runPipe(depot.store, "behind").pipe;
  await behind.started;
  await behind.stop();

  async function fillAndDeliver(place) {
    const { lines, pipe } = runPipe(depot.store, "ahead");
    await depot.fill(place);
    await until("the refused action in the pipe", () => lines.at(-1)?.startsWith(" "));
    await pipe.stop();
    return lines;
  }

  const before = await fillAndDeliver("old cluster");
  await depot.restore();
  const after = await fillAndDeliver("new cluster");
  assert.match(after[0], /^restored /);
  return { depot, piped: [...before, ...after] };
}

/** Some timers and a will are parked in the snapshot, and others in the log after it. */
async function parkedAlarms(peers) {
  const live = scratch();
  const open = () => openAlarms({ id: "a", peers, dataDir: join(live, "a"), ...CALM });
  const expected = { kind: "alarms", peers, rung: [], parked: [] };
  let store = await open();
  for (const place of ["snapshot", "log"]) {
    await store.dispatch(["will", `missing will, ${place}`]);
    await store.stop();
    store = await open();
    const parked = ["missing", "date", "map"].map((kind) => `${kind}, ${place}`);
    for (const name of [...parked, `refused, ${place}`, place]) await store.dispatch(["plan", name]);
    await until("the last timer", () => store.state.value.includes(place));
    expected.rung.push(place);
    expected.parked.push(`missing will, ${place}`, ...parked);
    if (place === "snapshot") await store.node.compactLog((await store.node.takeSnapshot()).last.index);
  }
  return { store, live, expected };
}

/** One round is in a snapshot, and one only in the log. */
async function killedGallery(folder, peers, isSql) {
  const live = scratch();
  const store = await openGallery({ id: "a", peers, dataDir: join(live, "a"), ...CALM }, { isSql });
  let isParked = false;
  store.events.subscribe(({ type, message }) => (isParked ||= type === "WarningRaised" && message.includes(" waits")));
  const rounds = [await playGalleryRound(store, "c0ffee")];
  await until("a parked timer", () => isParked);
  await store.node.compactLog((await store.node.takeSnapshot()).last.index);
  rounds.push(await playGalleryRound(store, "0decaf"));
  for (const { reason } of rounds) assert.match(reason, /^unexpected error at entry/);
  await copyIdle(live, folder, ["a"]);
  await store.stop();
  return { kind: "gallery", peers, isSql, rounds };
}

async function copyIdle(live, folder, ids) {
  await sleep(500); // nothing reports that the writes in the background are over
  const filter = (path) => !/lock-|\.tmp/.test(basename(path));
  for (const id of ids) cpSync(join(live, id), join(folder, id), { recursive: true, filter });
}

function peersAt(firstPort, ids) {
  return Object.fromEntries([...ids].map((id, i) => [id, `127.0.0.1:${firstPort + i}`]));
}

function plain(number, length = 10) {
  return { note: "", value: String(number).padEnd(length, ".") };
}

function leaderOf(stores) {
  return until("a leader", () => stores.find(({ node }) => node.metrics.value.leadership?.established));
}

function hasVoters({ node }, ids) {
  const isSettled = ({ voters, votersOutgoing }) => voters.join("") === ids && votersOutgoing.length === 0;
  return waitFor(node, ({ membership }) => isSettled(membership.committed), PATIENT);
}
