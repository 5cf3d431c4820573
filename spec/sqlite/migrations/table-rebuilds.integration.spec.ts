import { openTestDatabases } from "../../../lib/testing/index.js";
import { catchWarnings } from "../../support/warnings.js";
import { describeWithSqlite } from "../support.js";

const TABLES = "CREATE TABLE notes (id, text); CREATE TABLE audit (what);";
const INDEX = "CREATE INDEX by_text ON notes (text);";
const UNIQUE = "CREATE UNIQUE INDEX once ON notes (text);";
const LENGTHS = "CREATE INDEX lengths ON notes (length(text));";
const TRIGGER = "CREATE TRIGGER audited AFTER INSERT ON notes BEGIN INSERT INTO audit VALUES (new.text); END;";
const rebuild = (columns = "id, text NOT NULL") =>
  `CREATE TABLE next (${columns}); DROP TABLE \`notes\`; ALTER TABLE next RENAME TO Notes;`;

async function warningsOf(first: string, later: string[]): Promise<string[]> {
  using warnings = catchWarnings(/RXRAFT_SQL_HAZARD/);
  const migrations = [TABLES + first, ...later];
  await using test = await openTestDatabases({ ids: ["a"], migrations, transactions: {} });
  await test.member("a").migrate(migrations.length);
  await test.advance(100);
  return [...warnings];
}

describeWithSqlite("a migration that rebuilds a table", () => {
  it.each([
    ["the index by_text of notes and the trigger audited of notes", INDEX + TRIGGER, rebuild()],
    ["the trigger audited of notes", INDEX + TRIGGER, rebuild() + INDEX],
    ["the trigger second of notes", TRIGGER + TRIGGER.replace("audited", "second"), rebuild() + TRIGGER],
    ["the index once of notes", UNIQUE, rebuild() + INDEX],
    ["the index once of notes", UNIQUE, rebuild("id, text, PRIMARY KEY (text, id)")],
    ["the index lowered of notes", `${LENGTHS} CREATE INDEX lowered ON notes (lower(text))`, rebuild() + LENGTHS],
    [
      "the index by_text of notes",
      INDEX,
      "ALTER TABLE notes RENAME TO old; CREATE TABLE notes (id, text); CREATE INDEX IF NOT EXISTS by_text ON notes (text); DROP TABLE old",
    ],
  ])("is applied, and warns that it has dropped %s", async (lost, first, second) => {
    expect(await warningsOf(first, [second])).toEqual([
      expect.stringContaining(`after migration 2, the schema lacks ${lost},`),
    ]);
  });

  it.each([
    ["it creates again", INDEX + TRIGGER, [rebuild() + INDEX + TRIGGER]],
    ["it drops by name", INDEX + TRIGGER, [`DROP INDEX "By_Text"; DROP TRIGGER IF EXISTS main.audited; ${rebuild()}`]],
    ["a later migration creates or drops", INDEX + TRIGGER, [rebuild(), INDEX, "DROP TRIGGER IF EXISTS audited"]],
    ["has a new name", TRIGGER, [rebuild() + TRIGGER.replace("audited", "logged")]],
    ["a wider index replaces", INDEX, [`${rebuild()} CREATE INDEX wider ON notes (text, id)`]],
    ["a constraint replaces", UNIQUE, [rebuild("id, text UNIQUE")]],
    ["the rowid replaces", "CREATE UNIQUE INDEX by_id ON notes (id)", [rebuild("id INTEGER PRIMARY KEY, text")]],
    ["needs a dropped column", INDEX + TRIGGER, [rebuild("id")]],
    ["needs a dropped table", TRIGGER, [`${rebuild()} DROP TABLE audit`]],
    ["belongs to a table that is gone", INDEX + TRIGGER, ["DROP TABLE notes"]],
  ])("doesn't warn of what %s", async (_, first, later) => {
    expect(await warningsOf(first, later)).toEqual([]);
  });
});
