import Database from "better-sqlite3";
import { channelOf } from "../../../lib/base/side-channels.js";
import type { STATE_PROBLEMS } from "../../../lib/events/problems/state-rules.js";
import { DivergedError } from "../../../lib/index.js";
import { openTestDatabases } from "../../../lib/testing/test-databases.js";
import { NOTES, SHOUTED_NOTES } from "../../ops/http/served-cluster.js";
import { PROGRAM } from "../../sqlite/databases.js";
import { earlierDisks, earlierMembers } from "../../support/earlier-members.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";
import type { Cases } from "./case.js";
import { catchWarnings } from "../../support/warnings.js";
import { bugWith } from "../../support/bugs.js";

/** Few heartbeats let minutes pass quickly. */
const CALM = { heartbeatIntervalMs: 400, electionTimeoutMinMs: 1_500, electionTimeoutMaxMs: 2_500 };

const LENIENT = { ...SHOUTED_NOTES, node: { compare: { strict: false } } };

const migrating = (up: (old: object) => object): Program => ({
  ...NOTES,
  version: 1,
  versionOf: () => 0,
  migrations: { 1: { before: NOTES.reducer, up } },
});

async function withNote(program = NOTES, others = {}): Promise<RolloutCluster> {
  const cluster = await RolloutCluster.started(program, others);
  await cluster.lead("a");
  await cluster.dispatch(["ann", "hi"]);
  await cluster.settle();
  return cluster;
}

async function restarted(cluster: RolloutCluster, ids: string, program: Program) {
  for (const id of ids) await cluster.start(id, program);
  await cluster.settle();
  return cluster.running;
}

const codesIn = ({ running }: RolloutCluster) => [
  ...new Set(running.flatMap(({ metrics }) => metrics.value.problems ?? []).map(({ code }) => code)),
];

export const STATE_CASES: Cases<typeof STATE_PROBLEMS> = {
  async outdated({ sees, seesHealth }) {
    const cluster = await withNote();
    const next = { ...NOTES, version: 1 };
    await restarted(cluster, "ab", next);
    await cluster.run(cluster.store("a").dispatch(["bob", "hi"]));
    await cluster.settle();
    await sees(cluster.running, "c");
    await seesHealth(await restarted(cluster, "c", next));
  },

  async upgradeBlocked({ sees, seesHealth }) {
    const cluster = new RolloutCluster();
    for (const [id, disk] of earlierDisks(cluster.ids, 0, [])) cluster.disks.set(id, disk);
    const earlier = earlierMembers(cluster.network, "c");
    await restarted(cluster, "abc", NOTES);
    await cluster.lead("a");
    await cluster.settle();
    const others = [cluster.store("a"), cluster.store("b")];
    expect((await sees(others, "b")).message).toContain("waits for c to");
    await expect(cluster.run(cluster.store("b").dispatch(["ann", "hi"]))).rejects.toThrow("waits for c to");
    earlier.delete("c");
    await restarted(cluster, "c", NOTES);
    await cluster.dispatch(["ann", "hi"]);
    await seesHealth(cluster.running);
  },

  async suspended({ sees, seesHealth }) {
    const cluster = await withNote();
    await cluster.stop("b");
    await sees(await restarted(cluster, "c", SHOUTED_NOTES), "c");
    expect(codesIn(cluster)).not.toContain("statesDiffer");
    await seesHealth(await restarted(cluster, "cb", NOTES));

    const outvoting = await withNote(NOTES, { c: SHOUTED_NOTES });
    await sees(outvoting.running, "c");
    await seesHealth(await restarted(outvoting, "c", NOTES));
  },

  async statesDiffer({ sees, seesHealth }) {
    const cluster = await withNote(NOTES, { c: LENIENT });
    expect((await sees(cluster.running, "cluster")).message).toContain("has outvoted c.");
    await seesHealth(await restarted(cluster, "c", NOTES));

    // A changed replay counts if it is served.
    await sees(await restarted(cluster, "c", LENIENT), "cluster");
    await seesHealth(await restarted(cluster, "c", NOTES));
  },

  async replayChanged({ sees, seesHealth }) {
    const cluster = await withNote();
    await expect(cluster.start("c", SHOUTED_NOTES)).rejects.toThrow(DivergedError);
    await cluster.settle();
    expect((await sees(cluster.running, "cluster")).nextStep).toContain("restart c with the old code");
    expect(codesIn(cluster)).toEqual(["replayChanged", "memberUnreachable"]);
    await seesHealth(await restarted(cluster, "c", NOTES));

    for (const id of "abc") await cluster.stop(id);
    expect((await sees(await restarted(cluster, "abc", LENIENT), "cluster")).message).toContain("on a, b, c:");
    for (const { node } of cluster.running) await cluster.run(node.takeSnapshot());
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async migrationFailed({ sees, seesHealth }) {
    const cluster = await withNote();
    let calls = 0;
    const erratic = migrating((old) => ({ ...old, calls: (calls += 1) }));
    const corrected = migrating((old) => old);
    for (const remedy of [NOTES, corrected]) {
      await sees(await restarted(cluster, "abc", erratic), "a");
      await seesHealth(await restarted(cluster, "abc", remedy));
    }

    await using databases = await openTestDatabases(PROGRAM);
    const release = async (ids: string, migration: string) => {
      for (const id of ids) await databases.restart(id, { migrations: [...PROGRAM.migrations, migration] });
      await databases.advance(5_000);
      return databases.members;
    };
    expect((await sees(await release("a", "DROP TABLE missing"), "a")).message).toContain("Migration 2 of a");
    await sees(await release("b", "CREATE TABLE tags (name)"), "a"); // now its text is not the cluster's
    await seesHealth(await release("ac", "CREATE TABLE tags (name)"));
  },

  async schemaStopsWrites({ sees, seesHealth }) {
    using _warnings = catchWarnings(/RXRAFT_SQL_HAZARD|RXRAFT_LIKELY_BUG/);
    const migrations = [
      "CREATE TABLE bills (due, made DEFAULT (strftime('%s', 'now'))); CREATE INDEX by_month ON bills (strftime('%Y-%m', due))",
    ];
    await using databases = await openTestDatabases({
      migrations,
      transactions: { bill: ({ sql }) => void sql`INSERT INTO bills (due) VALUES ('2030-01-01')` },
    });
    await expect(databases.member("a").run("bill")).rejects.toMatchObject(bugWith(/now/));
    for (const id of "abc") await databases.restart(id);
    await databases.advance(5_000);
    await sees(databases.members, "cluster");
    for (const id of "abc") await databases.restart(id, { migrations: [...migrations, "DROP INDEX by_month"] });
    await databases.member("a").run("bill");
    await databases.advance(5_000);
    await seesHealth(databases.members);
  },

  async migrationWaits({ sees, seesHealth }) {
    const cluster = await withNote({ ...NOTES, node: CALM });
    const next = { ...migrating((old) => old), node: CALM };
    await seesHealth(await restarted(cluster, "b", next));
    await cluster.settle(600_000);
    expect((await sees(cluster.running, "upgrade")).message).toContain("waits for a, c to");
    await seesHealth(await restarted(cluster, "ca", next));
  },

  async sqliteVersionsDiffer({ sees, seesHealth }) {
    let version = "3.1";
    const { prepare } = Database.prototype;
    jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    jest.spyOn(Database.prototype, "prepare").mockImplementation(function (this: Database.Database, text: string) {
      return prepare.call(this, text.replace("sqlite_version()", `'${version}'`));
    });
    await using databases = await openTestDatabases(PROGRAM);
    version = "3.2";
    await databases.restart("a");
    await databases.advance(5_000);
    await sees(databases.members, "cluster");
    for (const id of "bc") await databases.restart(id);
    await databases.advance(5_000);
    await seesHealth(databases.members);
  },

  async statesUnchecked({ sees, seesHealth }) {
    const cluster = await withNote({ ...NOTES, node: CALM }, { b: { ...NOTES, node: { ...CALM, compare: false } } });
    let isOverloaded = true;
    cluster.network.intercept((from, _to, request) =>
      isOverloaded && from !== "a" && request.type === "forwardRequest" && channelOf(request) === "comparison"
        ? "drop"
        : "deliver",
    );
    for (const text of "123") await cluster.dispatch(["ann", text]).then(() => cluster.settle());
    await seesHealth(cluster.running);
    await cluster.settle(600_000);
    await sees(cluster.running, "c");
    expect(cluster.store("b").metrics.value.problems).toEqual([]);
    isOverloaded = false;
    await cluster.settle(70_000);
    await seesHealth(cluster.running);
  },
};
