import type { Sql } from "../../../lib/open/sqlite/index.js";
import { LegacyMachine } from "../../../lib/sqlite/legacy/machine.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters, dropLog, until } from "../members.js";
import { long } from "../../support/long.js";

describe("the rules of openSqlite", () => {
  const cluster = clusters();
  afterEach(() => jest.restoreAllMocks());

  long(it)(
    "never run in a new database: not in its writes, its restart, or the member that gets its snapshot",
    async () => {
      const connect = jest.spyOn(LegacyMachine.prototype, "connect");
      const members = await cluster("a", "b", "c");
      const [a, b] = await members.openAll(PROGRAM);
      await a.run("add", "first");
      await members.stop("c");
      await b.run("add", "second");
      await a.read();
      await Promise.all([dropLog(a), dropLog(b)]);

      const c = await members.open("c", PROGRAM);
      await c.run("add", "third");
      await until(c, ({ snapshot }) => snapshot.index > 0);
      expect(await c.read(texts)).toEqual(["first", "second", "third"]);
      expect(connect).not.toHaveBeenCalled();
    },
  );

  it("hold for a stale read of the node that comes before the changeover of a new database", async () => {
    const { node } = await (await cluster("a", "b", "c")).open("a", PROGRAM);
    const query = (sql: Sql) => sql`SELECT random()`;
    await expect(node.read(query as never, { consistency: "stale" })).rejects.toThrow("random differs between nodes");
  });
});
