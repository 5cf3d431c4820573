import { rmSync } from "node:fs";
import { dirname } from "node:path";
import { inspect } from "node:util";
import {
  ConfigError,
  EncodingError,
  openReplicated,
  OutdatedError,
  StorageError,
  TransportError,
} from "../../lib/index.js";
import { failureOf, NOTES, PROGRAM } from "../sqlite/databases.js";
import { clusters, type Members } from "../sqlite/members.js";

const AFRESH = /development machine.*move the data directory aside/;
const reducer = (sum: number, by: number): number => sum + by;
const COUNTER = { reducer, initial: 0 };
const MIGRATED = { version: 1, migrations: { 1: { before: reducer, up: (sum: number) => sum } } };
const cluster = clusters();

const restart = (members: Members, options: object = {}) =>
  members.start("a", () => openReplicated({ node: members.nodeOf("a"), ...COUNTER, ...options }));

async function expectAdvice(call: Promise<unknown>, type: new (...args: never[]) => Error, advice: RegExp) {
  await expect(call).rejects.toThrow(type);
  await expect(call).rejects.toThrow(advice);
}

it.each([true, false])(
  "a second opening in one process names the cure for a dev server, with isolate: %s",
  async (isolate) => {
    const members = await cluster("a");
    const node = { ...members.nodeOf("a"), isolate };
    await restart(members, { node });
    await expectAdvice(openReplicated({ node, ...COUNTER }), StorageError, /this process.*dev server.*globalThis/);
    const samePort = { ...node, dataDir: members.nodeOf("b").dataDir };
    await expectAdvice(openReplicated({ node: samePort, ...COUNTER }), TransportError, /dev server.*globalThis/);
  },
);

describe("a reducer's developer is told to start afresh", () => {
  it.each(["log", "snapshot"])("if the %s has the higher version of another branch", async (place) => {
    const members = await cluster("a");
    const store = await restart(members, MIGRATED);
    await store.dispatch(1);
    if (place === "snapshot") await store.node.takeSnapshot();
    await expectAdvice((await restart(members)).read(), OutdatedError, AFRESH);
  });

  it("if a migration that has run is missing", async () => {
    const members = await cluster("a");
    for (const options of [{}, MIGRATED]) await (await restart(members, options)).dispatch(1);
    await expectAdvice(restart(members, { version: 1 }), ConfigError, AFRESH);
  });

  it("after an edit of `initial`", async () => {
    const members = await cluster("a");
    for (const initial of [0, 7]) await (await restart(members, { initial })).dispatch(1);
    expect(cluster.warnings).toEqual([expect.stringMatching(AFRESH)]);
  });
});

describe("a database's developer is told to start afresh", () => {
  const [MINE, THEIRS] = ["CREATE TABLE mine (a)", "CREATE TABLE theirs (a)"];

  it.each([
    ["edited", [NOTES, "CREATE TABLE mine (a, b)"]],
    ["moved by a merge", [NOTES, THEIRS, MINE]],
    ["replaced on another branch", [NOTES, THEIRS]],
  ])("if a migration was %s, and the error prints no SQL", async (_, migrations) => {
    const members = await cluster("a");
    await (await members.open("a", { ...PROGRAM, migrations: [NOTES, MINE] })).read();
    const opening = members.open("a", { ...PROGRAM, migrations });
    await expectAdvice(opening, ConfigError, AFRESH);
    expect(inspect(await failureOf(opening), { depth: null })).not.toContain("CREATE TABLE");

    await members.wipe("a");
    expect(await (await members.open("a", { ...PROGRAM, migrations })).read()).toEqual({
      version: migrations.length,
    });
  });

  it("if the directory has the log or the snapshot of a reducer", async () => {
    const members = await cluster("a");
    await (await restart(members)).dispatch(1);
    await expectAdvice(members.open("a", PROGRAM), EncodingError, AFRESH);
    await members.wipe("a");
    const store = await restart(members);
    await store.dispatch(1);
    await store.node.takeSnapshot();
    await expect(members.open("a", PROGRAM)).rejects.toMatchObject({
      code: "SQLITE_NOTADB",
      message: expect.stringMatching(AFRESH),
    });
  });

  it("if a reducer opens its directory, or if only the SQLite file was deleted", async () => {
    const members = await cluster("a");
    const db = await members.open("a", PROGRAM, { snapshotPolicy: { keepEntries: 0 } }); // a whole log rebuilds it
    await db.run("add", "one");
    await db.node.takeSnapshot();
    await expectAdvice(restart(members), StorageError, AFRESH);
    rmSync(dirname(members.fileOf("a")), { recursive: true });
    await expectAdvice(members.open("a", PROGRAM), StorageError, AFRESH);
  });
});
