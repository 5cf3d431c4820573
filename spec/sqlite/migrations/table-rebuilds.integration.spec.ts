import { openTestDatabases } from "../../../lib/testing/index.js";
import { execute } from "../databases.js";
import { expectRefusal } from "../refusals.js";
import { clusters } from "../members.js";

const TABLES = "CREATE TABLE notes (id, text); CREATE TABLE audit (what);";
const INDEX = "CREATE INDEX by_text ON notes (text);";
const UNIQUE = "CREATE UNIQUE INDEX once ON notes (text);";
const LENGTHS = "CREATE INDEX lengths ON notes (length(text));";
const TRIGGER = "CREATE TRIGGER audited AFTER INSERT ON notes BEGIN INSERT INTO audit VALUES (new.text); END;";
const rebuild = (columns = "id, text NOT NULL") =>
  `CREATE TABLE next (${columns}); DROP TABLE \`notes\`; ALTER TABLE next RENAME TO Notes;`;
const VIEW = "CREATE VIEW texts AS SELECT text FROM notes;";
const WRITABLE = "CREATE TRIGGER writable INSTEAD OF INSERT ON texts BEGIN SELECT 1; END;";
const INSERT = "INSERT INTO notes (id, text) VALUES (1, 'one')";

/** A cluster in use, whose member `a` has restarted with the later migrations. */
async function released(first: string, later: string[], ids = ["a"]) {
  const test = await openTestDatabases({ ids, migrations: [TABLES + first], transactions: { execute } });
  await test.member("a").run("execute", INSERT);
  await test.restart("a", { migrations: [TABLES + first, ...later] });
  return test;
}

describe("a migration that rebuilds a table", () => {
  const { warnings } = clusters();

  it.each([
    ["the index by_text of notes and the trigger audited of notes", INDEX + TRIGGER, rebuild()],
    ["the trigger audited of notes", INDEX + TRIGGER, rebuild() + INDEX],
    ["the trigger second of notes", TRIGGER + TRIGGER.replace("audited", "second"), rebuild() + TRIGGER],
    ["the trigger writable of texts", VIEW + WRITABLE, `DROP VIEW texts; ${VIEW}`],
    ["the index once of notes", "create  unique index once on notes (text)", rebuild()],
    ["the index once of notes", UNIQUE, rebuild() + INDEX],
    ["the index once of notes", UNIQUE, rebuild("id, text, PRIMARY KEY (text, id)")],
    [
      "the index once of notes",
      UNIQUE,
      "ALTER TABLE notes RENAME TO old; CREATE TABLE notes (id, text); CREATE UNIQUE INDEX IF NOT EXISTS once ON notes (text); DROP TABLE old",
    ],
    ["the index once of notes", UNIQUE, rebuild() + UNIQUE.replace("UNIQUE ", "")],
  ])("is refused if it loses %s", async (lost, first, second) => {
    await using test = await released(first, [second, ""]);
    await expectRefusal(test.member("a").migrate(2), new RegExp(`changed nothing: the schema lacks ${lost},`));
  });

  it("leaves the other members working with the unique index", async () => {
    await using test = await released(UNIQUE, [rebuild()], ["a", "b", "c"]);
    await expectRefusal(test.member("a").migrate(2), /the index once/);
    await expectRefusal(test.member("b").run("execute", INSERT), /UNIQUE constraint/);
    await test.member("b").run("execute", "INSERT INTO notes VALUES (2, 'two')");
  });

  it("is refused as the last of a new cluster, and only warned of once another follows", async () => {
    await using test = await openTestDatabases({ ids: ["a"], migrations: [TABLES + UNIQUE] });
    const migrations = [TABLES + UNIQUE, rebuild()];
    await expectRefusal((await test.restart("a", { migrations })).migrate(2), /the index once.*append another/);
    await (await test.restart("a", { migrations: [...migrations, ""] })).migrate(3);
    expect(warnings).toContainEqual(expect.stringContaining("after migration 2, the schema lacks the index once"));
  });

  // Drizzle Kit and Prisma remove an index like this, without a DROP INDEX.
  it.each([
    ["by_text", "create index by_text on notes (text)", rebuild()],
    ["lowered", `${LENGTHS} CREATE INDEX lowered ON notes (lower(text))`, rebuild() + LENGTHS],
  ])("is applied with a warning if it loses the index %s, which is not unique", async (lost, first, second) => {
    await using test = await released(first, [second]);
    await test.member("a").migrate(2);
    await test.advance(100);
    expect(warnings).toEqual([expect.stringContaining(`after migration 2, the schema lacks the index ${lost} of`)]);
  });

  it.each([
    ["it creates again", INDEX + TRIGGER, [rebuild() + INDEX + TRIGGER]],
    ["it drops by name", INDEX + TRIGGER, [`DROP INDEX "By_Text"; DROP TRIGGER IF EXISTS main.audited; ${rebuild()}`]],
    ["a later migration creates or drops", INDEX + TRIGGER, [rebuild(), INDEX, "DROP TRIGGER IF EXISTS audited"]],
    ["has a new name", TRIGGER, [rebuild() + TRIGGER.replace("audited", "logged")]],
    ["a wider index replaces", INDEX, [`${rebuild()} CREATE INDEX wider ON notes (text, id)`]],
    ["is unique, and it drops afterwards", UNIQUE, [`${rebuild()} DROP INDEX IF EXISTS once`]],
    [
      "is no longer unique, and it drops first",
      UNIQUE,
      [`DROP INDEX once; ${rebuild()} ${UNIQUE.replace("UNIQUE ", "")}`],
    ],
    ["is unique, and has a new name", UNIQUE, [rebuild() + UNIQUE.replace("once", "notes_text_key")]],
    ["a stricter index replaces", "CREATE UNIQUE INDEX pairs ON notes (id, text)", [rebuild() + UNIQUE]],
    ["a new view gets again", VIEW + WRITABLE, [`DROP VIEW texts; ${VIEW} ${WRITABLE}`]],
    ["belongs to a view that is gone", VIEW + WRITABLE, ["DROP VIEW texts"]],
    ["a constraint replaces", UNIQUE, [rebuild("id, text UNIQUE")]],
    ["the rowid replaces", "CREATE UNIQUE INDEX by_id ON notes (id)", [rebuild("id INTEGER PRIMARY KEY, text")]],
    ["needs a dropped column", INDEX + TRIGGER, [rebuild("id")]],
    ["needs a dropped table", TRIGGER, [`${rebuild()} DROP TABLE audit`]],
    ["belongs to a table that is gone", INDEX + TRIGGER, ["DROP TABLE notes"]],
  ])("loses nothing that %s", async (_, first, later) => {
    await using test = await released(first, later);
    await test.member("a").migrate(1 + later.length);
    await test.advance(100);
    expect(warnings).toEqual([]);
  });
});
