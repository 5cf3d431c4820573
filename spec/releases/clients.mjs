/**
 * Clients and members are upgraded at different times, so each build must understand the other. The clients of the last
 * release call members of this build, and the reverse. Usage: node spec/releases/clients.mjs
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { builtLastRelease } from "./build-release.mjs";
import { OF_AN_OVERLOAD } from "./busy-cases.mjs";
import { OF_A_STORE, OF_AN_UPGRADE, OF_THE_SERVICE } from "./client-cases.mjs";
import { cliOf, FinalError, finish, freePorts, PATIENCE_MS, ROOT, scratch, serve, start, until } from "./common.mjs";
import { Lanes } from "./lanes.mjs";
import { load } from "./load.mjs";
import { OF_AN_UPGRADE_OF_ORDERS, OF_ORDERS } from "./orders-cases.mjs";
import { OF_AN_UPGRADE_OF_PIPES, OF_PIPES } from "./pipes-cases.mjs";
import { OF_AN_UPGRADE_OF_ROOMS, OF_ROOMS } from "./rooms-cases.mjs";

const OLD = await builtLastRelease();
const NEW = { release: "this build", root: ROOT };
const SHOP = { script: "shop-member.mjs", cases: OF_A_STORE, upgrades: OF_AN_UPGRADE };
const ROOMS = { script: "rooms-member.mjs", cases: OF_ROOMS, upgrades: OF_AN_UPGRADE_OF_ROOMS };
const ORDERS = { script: "orders-member.mjs", cases: OF_ORDERS, upgrades: OF_AN_UPGRADE_OF_ORDERS };
const PIPES = { script: "pipes-member.mjs", cases: OF_PIPES, upgrades: OF_AN_UPGRADE_OF_PIPES };
const BUSY = { script: "busy-member.mjs", cases: OF_AN_OVERLOAD, upgrades: {} };
const LIMIT = { timeout: 5 * PATIENCE_MS };
const IN_TURN = { concurrency: 1 };

const DIRECTIONS = [
  [OLD, NEW],
  [NEW, OLD],
];

const lanes = new Lanes({ min: 3, max: 12 });

// Each group has members of its own. Those that wait longest for timers begin first, and the others run meanwhile.
describe("clients and members of different builds", { concurrency: true }, () => {
  describeEach("the queries", (client, member) => testStore(client, member, ROOMS));
  describeEach("a database", (client, member) => testStore(client, member, ORDERS));
  describeEach("a database with pipes", (client, member) => testStore(client, member, PIPES));
  describeEach("a store", (client, member) => testStore(client, member, SHOP));
  describeEach("an overloaded store", (client, member) => testStore(client, member, BUSY));
  describeEach("the service", testService);
});

function describeEach(what, defineTests) {
  for (const [client, member] of DIRECTIONS)
    describe(`clients of ${client.release} call ${what} of ${member.release}`, IN_TURN, () => {
      before(() => lanes.enter());
      after(() => lanes.leave());
      defineTests(client, member);
    });
}

function testStore(client, member, { script, cases, upgrades }) {
  const dataDir = scratch();
  let ports, run;
  async function up(root) {
    run = start([join(import.meta.dirname, script), root, dataDir, ...ports]);
    await until("the member to serve", () => {
      if (run.isOver) throw new FinalError(`the member has ended: ${run.err}`);
      return run.out.includes("serving");
    });
  }
  before(async () => {
    ports = await freePorts(2);
    await up(member.root);
  });
  after(() => run.stop());

  const shop = { stop: () => run.stop(), startThisBuild: () => up(ROOT) };
  // Only the upgrade is promised. This build may have founded its cluster at a format that the release can't read.
  for (const [name, check] of Object.entries({ ...cases, ...(member.root === ROOT ? {} : upgrades) }))
    test(name, LIMIT, (t) => {
      const url = `http://127.0.0.1:${ports[1]}/shop`;
      return check({ ...clientsOf(t, client, member, url, url), port: ports[1], shop });
    });
}

function testService(client, member) {
  let runs;
  before(async () => {
    const nodes = { a: await freePorts(2), b: await freePorts(2), c: await freePorts(2) };
    const more = ["--election-timeout-ms", "1500"];
    runs = Object.keys(nodes).map((id) => serve(member.root, id, nodes, scratch(), { more }));
    await Promise.all(runs.map((run) => run.ready()));
  });
  after(() => Promise.all(runs.map((run) => run.stop("SIGKILL"))));

  for (const [name, check] of Object.entries(OF_THE_SERVICE))
    test(name, LIMIT, (t) => {
      const ports = runs.map(({ port }) => port);
      const urls = ports.map((port) => `http://127.0.0.1:${port}/store`);
      return check({ ...clientsOf(t, client, member, urls, `127.0.0.1:${ports[0]}`), ports });
    });
}

/** `own` is the library of the client's build, and `other` that of the member's. Their stores stop after the test. */
function clientsOf(t, client, member, urls, endpoint) {
  function libraryOf({ root }) {
    const library = load(root, "rxraft/client");
    async function open(options) {
      const defaults = { token: "service", timeoutMs: PATIENCE_MS, requestTimeoutMs: PATIENCE_MS };
      const store = await library.connect(urls, { ...defaults, ...options });
      t.after(() => store.stop());
      return store;
    }
    return { ...library, open };
  }
  const env = { ...process.env, NO_COLOR: "1", RXRAFT_ENDPOINT: endpoint, RXRAFT_TOKEN: "service" };
  const cli = (...args) => finish([cliOf(client.root), ...args], { env });
  async function json(...args) {
    const { code, out, err } = await cli(...args, "--json");
    assert.equal(code, 0, err);
    return JSON.parse(out);
  }
  return { own: libraryOf(client), other: libraryOf(member), clientRoot: client.root, cli, json };
}
