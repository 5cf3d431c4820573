import { firstValueFrom, ReplaySubject } from "rxjs";
import { ofType, type RaftEvent } from "../../../lib/index.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters, dropLog, until } from "../members.js";
import { describeWithSqlite } from "../support.js";

describeWithSqlite("the rules of openSqlite", () => {
  const cluster = clusters();
  afterEach(() => jest.restoreAllMocks());

  it("never run in a new database: not in its writes, its restart, or the member that gets its snapshot", async () => {
    const enterLegacy = jest.spyOn(SqliteMachine.prototype, "enterLegacy");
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
    expect(enterLegacy).not.toHaveBeenCalled();
  });

  it("run up to the changeover, and no longer after the next restart", async () => {
    const enterLegacy = jest.spyOn(SqliteMachine.prototype, "enterLegacy");
    const members = await cluster("a");
    await (await members.open("a", PROGRAM)).run("add", "old");
    const reporter = new ReplaySubject<RaftEvent>();
    await members.stop("a");
    enterLegacy.mockClear();
    const changing = await members.database("a", PROGRAM, { reporter });
    await firstValueFrom(reporter.pipe(ofType("ChangedOver")));
    await changing.node.takeSnapshot();
    expect(enterLegacy).toHaveBeenCalled();

    enterLegacy.mockClear();
    const changed = await members.database("a", PROGRAM);
    await changed.run("add", "new");
    expect(await changed.read(texts)).toEqual(["old", "new"]);
    expect(enterLegacy).not.toHaveBeenCalled();
  });
});
