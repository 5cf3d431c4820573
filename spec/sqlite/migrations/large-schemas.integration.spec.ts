import Database from "better-sqlite3";
import { rowidCheckOf } from "../../../lib/sqlite/statements/write-guard.js";
import { openTestDatabases } from "../../../lib/testing/index.js";

const LARGEST = "9223372036854775807";

const tables = (count: number, first = 0): string[] =>
  Array.from({ length: count }, (_, at) => `t${first + at}`).map(
    (name) => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY, user TEXT); CREATE INDEX of_${name} ON ${name} (user);`,
  );

async function start(migrations: string[]): Promise<void> {
  await using cluster = await openTestDatabases({ ids: ["a"], node: { compare: false }, migrations });
  await cluster.member("a").read(() => null, { timeoutMs: 300_000 });
}

describe("a migration in a large schema", () => {
  afterEach(() => jest.restoreAllMocks());

  it("prepares no statement for each table that is there", async () => {
    const prepare = jest.spyOn(Database.prototype, "prepare");
    const preparedFor = async (migrations: string[]): Promise<number> => {
      prepare.mockClear();
      await start(migrations);
      return prepare.mock.calls.length;
    };
    const ofLater = async (count: number): Promise<number> => {
      const first = tables(count).join("");
      return (await preparedFor([first, ...tables(5, count)])) - (await preparedFor([first]));
    };
    expect(await ofLater(100)).toBeLessThan(1.5 * (await ofLater(10)));
  });

  it("is refused for the largest rowid in a table that it reaches through a trigger", async () => {
    jest.spyOn(process, "emitWarning").mockReturnValue();
    const trigger = `CREATE TRIGGER fill AFTER INSERT ON t0 BEGIN INSERT INTO t7 (id) VALUES (${LARGEST}); END`;
    const migrations = [tables(10).join("") + trigger, "INSERT INTO t0 DEFAULT VALUES"];
    await expect(start(migrations)).rejects.toThrow("in t7 leaves no id");
  });

  it("has its rowids checked beyond SQLite's limit of 2,000 terms", () => {
    const db = new Database(":memory:");
    db.exec(`${tables(2_001).join("")} INSERT INTO t1234 (id) VALUES (${LARGEST})`);
    expect(rowidCheckOf(db)).toThrow(
      new RangeError(`the id ${LARGEST} in t1234 leaves no id for later rows; use a smaller one`),
    );
    db.close();
  });
});
