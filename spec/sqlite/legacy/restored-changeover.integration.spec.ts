import { randomUUID } from "node:crypto";
import type { RaftEvent } from "../../../lib/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { long } from "../../support/long.js";
import { ageBackup } from "../../support/old-backup.js";
import { clusters, type Context, until } from "../members.js";
import { describeWithSqlite } from "../support.js";
import { add, NOTES, PROGRAM, texts } from "../databases.js";

/** By the rules of `openSqlite`, each member would get another row. */
function draw(context: Pick<Context, "sql">): string {
  const text = randomUUID();
  add(context, text);
  return text;
}
const EDITED = { migrations: [NOTES], transactions: { draw } };

describeWithSqlite("a backup of openSqlite that is restored under openDatabase", () => {
  const cluster = clusters();

  /** The backup is as 0.2.0 wrote it, so the changeover must raise the format. */
  async function restored(program = PROGRAM) {
    const [source, members] = [await cluster("old"), await cluster("a", "b", "c")];
    const old = await source.open("old", program);
    await old.run("add", "old");
    const file = `${source.nodeOf("old").dataDir}.backup`;
    await saveBackup(old, file);
    await source.stop("old");
    ageBackup(file);
    await restoreBackup(file, { id: "a", peers: members.peers, dataDir: members.nodeOf("a").dataDir });
    return members;
  }

  async function changesOverFirst(isolate: boolean): Promise<void> {
    const members = await restored();
    const b = await members.database("b", EDITED);
    const early = b.run("draw");
    const events: RaftEvent[] = [];
    const a = await members.database("a", EDITED, { isolate, reporter: (event) => void events.push(event) });
    const rows = ["old", ...(await Promise.all([a.run("draw"), early]))].sort();
    for (const db of [a, b]) expect([...(await db.read(texts))].sort()).toEqual(rows);
    const formats = events.flatMap((event) => (event.type === "VersionsChanged" ? event.agreed.format : []));
    expect([formats[0], formats.at(-1)]).toEqual([3, 4]);
    expect(events.find(({ type }) => /^(ChangedOver|SnapshotSen)/.test(type))?.type).toBe("ChangedOver");
    expect(cluster.warnings).toEqual([]);
  }

  it("changes over before it takes a call or admits a member, although c never starts", () => changesOverFirst(false));

  long(it)("does so in a thread of its own", () => changesOverFirst(true));

  long(it)("changes over at a later start too, if nobody has joined, and then migrates", async () => {
    const members = await restored();
    await (await members.open("a", PROGRAM)).run("add", "later");
    const a = await members.database("a", { ...EDITED, migrations: [NOTES, "CREATE TABLE tags (name)"] });
    const drawn = await a.run("draw");
    expect([await a.read(texts), a.state.value]).toEqual([["old", "later", drawn], { version: 2 }]);
  });

  long(it)("warns if its data prevents the changeover, and still takes calls and admits members", async () => {
    const program = { ...PROGRAM, migrations: [`${NOTES}; CREATE TABLE raft_timers (name)`] };
    const members = await restored(program);
    const a = await members.database("a", program);
    await a.run("add", "new");
    expect(cluster.warnings).toEqual([expect.stringMatching(/^RXRAFT_CHANGEOVER_DELAYED: .*raft_timers/)]);
    expect(a.metrics.value.changeoverDelay).toContain("raft_timers");
    expect(await (await members.database("b", program)).read(texts)).toEqual(["old", "new"]);
  });

  long(it)("waits for all members once one has joined, and shows the delay until it ends", async () => {
    const members = await restored();
    const [old] = await Promise.all([members.open("a", PROGRAM), members.open("b", PROGRAM)]);
    await until(old, ({ membership }) => membership.committed.voters.includes("b"));
    const a = await members.database("a", PROGRAM);
    await until(a, ({ changeoverDelay }) => changeoverDelay?.includes("it waits for") === true);
    expect(cluster.warnings).toEqual([expect.stringContaining("RXRAFT_CHANGEOVER_DELAYED")]);
    for (const id of ["b", "c"]) await members.database(id, PROGRAM);
    await until(a, ({ changeoverDelay }) => changeoverDelay === null);
  });

  long(it)("differs from a sole voter that was never restored, which waits for its learner", async () => {
    const members = await cluster("a", "b");
    const { a: address = "", ...add } = members.peers;
    const old = await members.open("a", PROGRAM, { peers: { a: address } });
    await old.run("add", "old");
    await old.node.changeMembership({ add });
    const a = await members.database("a", PROGRAM);
    await until(a, ({ changeoverDelay }) => changeoverDelay?.includes("it waits for b;") === true);
    expect(cluster.warnings).toEqual([]);
  });
});
