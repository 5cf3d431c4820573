import { firstValueFrom } from "rxjs";
import { AccessError } from "../../../lib/index.js";
import { d1Of, type Sql } from "../../../lib/open/sqlite/index.js";
import { BackgroundSweep } from "../../../lib/store/queries/background-sweep.js";
import { TableVersions } from "../../../lib/store/queries/table-versions.js";
import { StatementTables } from "../../../lib/sqlite/queries/statement-tables.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { execute } from "../databases.js";

const SCHEMA = `
  CREATE TABLE parents (id INTEGER PRIMARY KEY AUTOINCREMENT, v);
  CREATE TABLE children (parent REFERENCES parents ON DELETE CASCADE ON UPDATE SET NULL, v, w);
  CREATE INDEX by_v ON children (v);
  CREATE TABLE log (v);
  CREATE TABLE other (v);
  CREATE TABLE pairs (k PRIMARY KEY, v) WITHOUT ROWID;
  CREATE TABLE tags (k, kind);
  CREATE UNIQUE INDEX one_main ON tags (k) WHERE kind = 'main';
  CREATE VIRTUAL TABLE pages USING fts5(body);
  CREATE VIRTUAL TABLE external USING fts5(v, content = log);
  CREATE VIEW seen AS SELECT * FROM log;
  CREATE TRIGGER logging AFTER DELETE ON children BEGIN INSERT INTO log (v) VALUES (old.v); END;
  CREATE TRIGGER seeing INSTEAD OF INSERT ON seen BEGIN INSERT INTO log (v) VALUES (new.v); END;
  INSERT INTO parents VALUES (1, 1); INSERT INTO children VALUES (1, 1, 1);
  INSERT INTO log VALUES (1); INSERT INTO pairs VALUES (1, 1)`;
const OTHER = "INSERT INTO other VALUES (1)";

interface Connection {
  prepare(text: string): { all(values: object): unknown };
}
type Query = (context: { sql: Sql; orm: Connection }) => unknown;

/** Returns the error as a text, like an application that goes on without the statement. */
function attempt(context: { sql: Sql }, text: string): unknown {
  try {
    return execute(context, text);
  } catch (error) {
    return String(error);
  }
}

/** Follows the query on a member, and by a client. */
async function following(query: Query, schema = SCHEMA, ids = ["a"], pureQueries = true) {
  const test = await openTestDatabases({
    ids,
    migrations: [schema],
    orm: (connection: Connection) => connection,
    queries: { query },
    pureQueries,
    transactions: {
      execute,
      attempt,
      later: ({ at, now }, text: string) => void at("later", now + 60_000, ["execute", text]),
    },
  });
  const [db, client] = [test.member("a"), await test.connect()];
  const streams = [db.follow("query"), client.follow("query")];
  const errors: unknown[] = [];
  const subscriptions = streams.map((stream) => stream.subscribe({ error: (error) => errors.push(error) }));
  await Promise.all(streams.map((stream) => firstValueFrom(stream)));
  const values = () => streams.map(({ value }) => value);
  const write = (text: string) => client.dispatch(["attempt", text]);
  const expectChange = async (change: () => Promise<unknown>) => {
    const [before] = values();
    await change();
    const shown = values();
    const answer = await db.query("query");
    expect(answer).not.toEqual(before);
    expect(shown).toEqual([answer, answer]);
  };
  return {
    test,
    db,
    client,
    errors,
    subscriptions,
    values,
    write,
    expectChange,
    [Symbol.asyncDispose]: () => test.close(),
  };
}

afterEach(() => jest.restoreAllMocks());

describe("a followed query, without the runs in the background,", () => {
  beforeEach(() => void jest.spyOn(BackgroundSweep.prototype, "request").mockReturnValue());

  it.each([
    ["a trigger", "SELECT * FROM log", "DELETE FROM children"],
    ["a cascade", "SELECT * FROM children", "DELETE FROM parents"],
    ["SET NULL", "SELECT * FROM children", "UPDATE parents SET id = 2"],
    ["the trigger of a cascade of REPLACE", "SELECT * FROM log", "REPLACE INTO parents VALUES (1, 2)"],
    ["a view", "SELECT * FROM seen", "UPDATE log SET v = 2"],
    ["an INSTEAD OF trigger", "SELECT * FROM log", "INSERT INTO seen VALUES (2)"],
    ["a full-text table", "SELECT * FROM log, pages('x')", "INSERT INTO pages VALUES ('x y')"],
    ["a shadow table", "SELECT * FROM pages_content", "INSERT INTO pages VALUES ('x y')"],
    ["external content", "SELECT e.v FROM pairs, json_each('[1]'), external e", "UPDATE log SET v = 2"],
    ["sqlite_sequence", "SELECT * FROM sqlite_sequence", "INSERT INTO parents (v) VALUES (2)"],
    ["a truncating DELETE", "SELECT count(*) FROM log", "DELETE FROM log"],
    ["a table WITHOUT ROWID", "SELECT * FROM pairs", "INSERT INTO pairs VALUES (1, 1) ON CONFLICT DO UPDATE SET v = 2"],
    ["a covering index", "SELECT v FROM children WHERE v > 0", "UPDATE children SET v = 2"],
    ["a subquery", "SELECT (SELECT max(v) FROM log) FROM parents", "UPDATE log SET v = 2"],
    ["a statement that fails halfway", "SELECT * FROM pairs", "INSERT OR FAIL INTO pairs VALUES (2, 2), (1, 1)"],
  ])("sees a write by way of %s", async (_, query, write) => {
    await using followed = await following((context) => execute(context, query));
    await followed.expectChange(() => followed.write(write));
  });

  it.each<[string, Query]>([
    ["a view", ({ sql }) => sql`SELECT * FROM seen`],
    ["json_each", ({ sql }) => sql`SELECT * FROM log WHERE v IN (SELECT value FROM json_each(${"[1]"}))`],
    ["an ORM", ({ orm }) => orm.prepare("SELECT * FROM log LIMIT :count").all({ count: 5 })],
  ])("that uses %s runs only for writes to its own tables", async (_, query) => {
    const counted = jest.fn(query);
    await using followed = await following(counted);
    counted.mockClear();
    await followed.write(OTHER);
    await followed.client.dispatch(["later", OTHER]);
    expect(counted).not.toHaveBeenCalled();
    await followed.expectChange(() => followed.write("DELETE FROM log"));
  });

  it("sees a table that the plan for another value leaves out", async () => {
    await using followed = await following(({ sql }) =>
      ["main", "minor"].map((kind) => sql`SELECT v FROM log LEFT JOIN tags ON k = v AND kind = ${kind}`),
    );
    await followed.expectChange(() => followed.write("INSERT INTO tags VALUES (1, 'minor'), (1, 'minor')"));
  });

  it("sees a table that only its latest run has read", async () => {
    await using followed = await following(({ sql }) => sql`SELECT * FROM other`.length > 0 && sql`SELECT * FROM log`);
    for (const text of [OTHER, "DELETE FROM log"]) await followed.expectChange(() => followed.write(text));
  });

  it("sees the write that ends an error which it has caught", async () => {
    await using followed = await following((context) =>
      ["SELECT * FROM other", "SELECT json(v || '{') FROM log"].map((text) => attempt(context, text)),
    );
    await followed.expectChange(() => followed.write("DELETE FROM log"));
  });

  it("sees the table of timers", async () => {
    await using followed = await following(({ sql }) => sql`SELECT count(*) FROM raft_timers`);
    await followed.expectChange(() => followed.client.dispatch(["later", OTHER]));
  });

  it("sees a cascade from a shadow table", async () => {
    const schema = `${SCHEMA}; CREATE TABLE likes (page REFERENCES pages_content ON DELETE CASCADE);
      INSERT INTO pages VALUES ('x'); INSERT INTO likes VALUES (1)`;
    await using followed = await following(({ sql }) => sql`SELECT * FROM likes`, schema);
    await followed.expectChange(() => followed.write("DELETE FROM pages"));
  });

  it("sees the writes of plain SQL and of timers", async () => {
    await using followed = await following(({ sql }) => sql`SELECT * FROM other`.length);
    await d1Of(followed.db).prepare(OTHER).run();
    expect(followed.values()[0]).toBe(1);
    await followed.db.run("later", OTHER);
    await followed.test.advance(61_000);
    expect(followed.values()).toEqual([2, 2]);
  });

  it("sees a migration, and the trigger that it adds to a known statement", async () => {
    await using followed = await following(({ sql }) => sql`SELECT * FROM log`, SCHEMA, ["a", "b", "c"]);
    const migrations = [
      SCHEMA,
      "ALTER TABLE log ADD w; CREATE TRIGGER late AFTER INSERT ON other BEGIN DELETE FROM log; END",
    ];
    await followed.write(OTHER);
    await followed.expectChange(async () => {
      await (await followed.test.restart("b", { migrations })).read();
      await followed.write("SELECT 1");
    });
    await followed.expectChange(() => followed.write(OTHER));
  });

  it("costs a write nothing once it has no subscriber", async () => {
    await using followed = await following(({ sql }) => sql`SELECT * FROM log`);
    const lookUp = jest.spyOn(StatementTables.prototype, "footprintOf");
    await followed.write(OTHER);
    expect(lookUp).toHaveBeenCalledTimes(1);
    for (const subscription of followed.subscriptions) subscription.unsubscribe();
    await followed.test.advance(100);
    await followed.write(OTHER);
    await followed.db.query("query");
    expect(lookUp).toHaveBeenCalledTimes(1);
  });
});

describe("a followed query that also reads a variable", () => {
  function followingAmongMany(query: Query) {
    jest.spyOn(TableVersions.prototype, "maySkipAmong").mockReturnValue(true);
    return following(query, SCHEMA, ["a"], false);
  }

  it("shows its new value after a write to another table, and then rests", async () => {
    let variable = 0;
    const query = jest.fn<unknown, Parameters<Query>>(({ sql }) => sql`SELECT * FROM log`.length + variable);
    await using followed = await followingAmongMany(query);
    variable = 1;
    await followed.write(OTHER);
    await followed.test.advance(1_500);
    expect(followed.values()).toEqual([2, 2]);
    query.mockClear();
    await followed.test.advance(5_000);
    expect(query).not.toHaveBeenCalled();
  });

  it("ends with the error that it throws in the background", async () => {
    let isAllowed = true;
    await using followed = await followingAmongMany(({ sql }) => {
      if (!isAllowed) throw new AccessError("forbidden", "no longer");
      return sql`SELECT * FROM log`;
    });
    isAllowed = false;
    await followed.write(OTHER);
    await followed.test.advance(1_500);
    expect(followed.errors).toEqual([expect.any(AccessError), expect.any(AccessError)]);
  });

  it("does not go back behind the answer that a client's read has brought", async () => {
    let variable = 0;
    await using followed = await followingAmongMany(({ sql }) => sql`SELECT * FROM log`.length + variable);
    const answers: unknown[] = [];
    followed.client.follow("query").subscribe((answer) => answers.push(answer));
    variable = 1;
    await followed.write(OTHER);
    await followed.client.read();
    await followed.write(OTHER);
    expect(answers).toEqual([1, 2]);
  });
});
