import { firstValueFrom, ReplaySubject } from "rxjs";
import { ofType, type RaftEvent } from "../../../lib/index.js";
import type { Sql } from "../../../lib/open/sqlite/index.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters, dropLog, until } from "../members.js";
import { describeWithSqlite } from "../support.js";
import { long } from "../../support/long.js";

describeWithSqlite("the rules of openSqlite", () => {
  const cluster = clusters();
  afterEach(() => jest.restoreAllMocks());

  long(it)(
    "never run in a new database: not in its writes, its restart, or the member that gets its snapshot",
    async () => {
      const createLegacy = jest.spyOn(SqliteMachine.prototype as never, "createLegacy");
      const members = await cluster("a", "b", "c");
      const [a, b] = await members.databases(PROGRAM);
      await a.run("add", "first");
      await members.stop("c");
      await b.run("add", "second");
      await a.read();
      await Promise.all([dropLog(a), dropLog(b)]);

      const c = await members.database("c", PROGRAM);
      await c.run("add", "third");
      await until(c, ({ snapshot }) => snapshot.index > 0);
      expect(await c.read(texts)).toEqual(["first", "second", "third"]);
      expect(createLegacy).not.toHaveBeenCalled();
    },
  );

  it("hold for a stale read of the node that comes before the changeover of a new database", async () => {
    const { node } = await (await cluster("a", "b", "c")).database("a", PROGRAM);
    const query = (sql: Sql) => sql`SELECT random()`;
    await expect(node.read(query as never, { consistency: "stale" })).rejects.toThrow("random differs between nodes");
  });

  it("run up to the changeover, and no longer after the next restart", async () => {
    const createLegacy = jest.spyOn(SqliteMachine.prototype as never, "createLegacy");
    const members = await cluster("a");
    await (await members.open("a", PROGRAM)).run("add", "old");
    const reporter = new ReplaySubject<RaftEvent>();
    await members.stop("a");
    createLegacy.mockClear();
    const changing = await members.database("a", PROGRAM, { reporter });
    await firstValueFrom(reporter.pipe(ofType("ChangedOver")));
    await changing.node.takeSnapshot();
    expect(createLegacy).toHaveBeenCalled();

    createLegacy.mockClear();
    const changed = await members.database("a", PROGRAM);
    await changed.run("add", "new");
    expect(await changed.read(texts)).toEqual(["old", "new"]);
    expect(createLegacy).not.toHaveBeenCalled();
  });
});
