import Database from "better-sqlite3";
import { decodeFacts } from "../../../../lib/base/member-facts.js";
import { DivergedError } from "../../../../lib/index.js";
import { openTestDatabases } from "../../../../lib/testing/test-databases.js";
import { clusters } from "../members.js";
import { describeWithSqlite } from "../support.js";
import { PROGRAM } from "./support.js";

describeWithSqlite("members with different versions of SQLite", () => {
  const { warnings } = clusters();
  /** That of each new connection. The function `upper` stands for one whose result depends on it. */
  let version: string;
  beforeEach(() => {
    version = "3.1";
    const { prepare } = Database.prototype;
    const known = new WeakSet();
    jest.spyOn(Database.prototype, "prepare").mockImplementation(function (this: Database.Database, text: string) {
      const own = version;
      if (!known.has(this)) this.function("sqlite_version", () => own).function("upper", () => own);
      known.add(this);
      return prepare.call(this, text);
    });
  });
  afterEach(() => jest.restoreAllMocks());

  it("all name both before any write, complete a migration, and are content after the rollout", async () => {
    await using members = await openTestDatabases(PROGRAM);
    const conflicts = () => ["a", "b", "c"].map((id) => members.member(id).metrics.value.sqliteConflict);
    await members.advance(1_000);
    version = "3.2";
    await members.restart("a");
    await members.advance(1_000);
    expect(conflicts()).toEqual(Array(3).fill(expect.stringContaining("3.1 on b, c, and 3.2 on a")));
    expect(warnings).toEqual(Array(3).fill(expect.stringMatching(/^RXRAFT_SQLITE_VERSIONS_DIFFER: .*3\.1.*3\.2/)));
    const migrations = [...PROGRAM.migrations, "CREATE TABLE more (id)"];
    for (const id of ["b", "c"]) await (await members.restart(id, { migrations })).migrate(2);
    await members.advance(1_000);
    expect(conflicts()).toEqual([null, null, null]);
  });

  it("name the member that has an acknowledged write, also after the rollout, and don't advise to replace it", async () => {
    await using members = await openTestDatabases(PROGRAM);
    await members.advance(1_000);
    version = "3.2";
    const a = await members.restart("a");
    await members.advance(1_000);
    await a.run("execute", "INSERT INTO notes (text) SELECT 'paid' WHERE upper() = '3.2'");
    await members.advance(10_000);
    const differences = warnings.filter((warning) => warning.startsWith("RXRAFT_STATES_DIFFER"));
    expect(differences).toContainEqual(expect.stringContaining("The acknowledged rows are on a;"));
    for (const warning of differences) expect(warning).toMatch(/3\.1.*3\.2|3\.2.*3\.1/);
    for (const id of ["b", "c"]) await members.restart(id);
    await members.advance(10_000);
    const refused = a.run("add", "later");
    await expect(refused).rejects.toThrow(DivergedError);
    await expect(refused).rejects.toThrow(/on b, c, but not on a .* back up a before/);
  });
});

test("a member ignores the facts that are unknown or malformed", () => {
  const decode = (text: string) => decodeFacts(Buffer.from(text));
  expect(decode('{"sqlite":"3\\n1","capacityBytes":-1,"workBytes":5,"newer":1}')).toEqual({ workBytes: 5 });
  expect([decode("{"), decode(`${" ".repeat(5_000)}{}`), decode("null")]).toEqual([null, null, {}]);
});
