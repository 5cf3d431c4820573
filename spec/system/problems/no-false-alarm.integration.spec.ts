import {
  initialMetrics,
  onSchedule,
  pipeTransitions,
  type RaftEvent,
  type RaftMetrics,
  reduceMetrics,
} from "../../../lib/index.js";
import { openTestDatabases, openTestStores } from "../../../lib/testing/index.js";
import { itWithSqlite } from "../../store/sqlite/support.js";
import { defined } from "../../support/defined.js";
import type { AnyStore } from "../../support/rollout-cluster.js";

const TABLE = "CREATE TABLE notes (text)";
const reducer = (count: number) => count + 1;

/** Each opens a cluster, and says how to restart a member with the next release. */
const STORES = {
  async "a reducer"(node: object) {
    const cluster = await openTestStores({ node, reducer, initial: 0 });
    const next = {
      version: 1,
      versionOf: () => 0,
      migrations: { 1: { before: reducer, up: (count: number) => count } },
    };
    return { cluster, release: (id: string) => cluster.restart(id, next) };
  },
  async SQLite(node: object) {
    const cluster = await openTestDatabases({
      node,
      migrations: [TABLE],
      transactions: { add: ({ sql }) => void sql`INSERT INTO notes (text) VALUES ('hi')` },
    });
    return {
      cluster,
      release: (id: string) => cluster.restart(id, { migrations: [TABLE, "ALTER TABLE notes ADD author"] }),
    };
  },
};

describe.each(Object.entries(STORES))("with %s", (kind, open) => {
  const test = kind === "SQLite" ? itWithSqlite : it;
  test("a first start, a rolling release and an idle day raise no critical problem, and leave none behind", async () => {
    const folded = new Map<string, RaftMetrics>();
    const raised = new Set<string>();
    const reporter = (event: RaftEvent) => {
      const metrics = reduceMetrics(folded.get(event.nodeId) ?? initialMetrics(), event);
      folded.set(event.nodeId, metrics);
      for (const { severity, code } of defined(metrics.problems)) raised.add(`${severity} ${code}`);
    };
    const opened = await open({ reporter });
    await using cluster = opened.cluster;
    const done = { mails: 0, reports: 0 };
    const serve = async (member: unknown) => {
      const store = member as AnyStore;
      onSchedule(store, "0 */6 * * *", async () => void (done.reports += 1), { name: "report", clock: cluster.clock });
      await pipeTransitions(store, "mail", async () => void (done.mails += 1)).started;
      await store.dispatch(["add"]);
      await cluster.advance(40_000);
      expect(cluster.members.flatMap(({ metrics }) => metrics.value.problems)).toEqual([]);
    };

    for (const member of cluster.members) await serve(member);
    for (const id of "abc") await serve(await opened.release(id));
    expect(raised).toContain("warning leaderUnknown");
    expect([...raised].filter((each) => each.startsWith("critical"))).toEqual([]);

    raised.clear();
    await cluster.advance(86_400_000);
    expect([...raised]).toEqual([]);
    expect(done.mails).toBeGreaterThanOrEqual(6);
    expect(done.reports).toBeGreaterThanOrEqual(4);
  });
});
