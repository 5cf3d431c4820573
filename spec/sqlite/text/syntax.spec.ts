import { parse } from "../../../lib/sqlite/plain/parse.js";
import { lexemesOf } from "../../../lib/sqlite/text/lexemes.js";
import { inexactCallIn, storedDateFunctions } from "../../../lib/sqlite/text/schema.js";
import { checkBeginning } from "../../../lib/sqlite/text/syntax.js";

describe("the tokens of SQL", () => {
  it("join the parts of a string or name with doubled quotes into one lexeme", () => {
    expect(lexemesOf(`'it''s' 'b'"c""d"[e][f]x'00''g'`).map(({ word, value }) => value ?? word)).toEqual([
      "it's",
      "b",
      '"C""D"',
      "[E]",
      "[F]",
      "X'00'",
      "g",
    ]);
  });

  it("end a numbered parameter at its last digit", () => {
    expect([...parse("SELECT 1 WHERE ?2AND 1").numbered]).toEqual([[2, "2"]]);
  });

  it("take no named parameter for a keyword", () => {
    expect(inexactCallIn("INSERT INTO t SELECT :from, ln(2)")).toContain("ln()");
  });

  it.each(["<=", "!=", "<>", "||", "->>", "<<"])("have an operand after %s", (operator) => {
    expect(inexactCallIn(`UPDATE t SET a = b ${operator} ln(2)`)).toContain("ln()");
  });
});

describe("a logged statement keeps its outcome", () => {
  it.each([
    ["<<<<<<< HEAD", "<"],
    ["1. Create the table", "1"],
    [":name", ":"],
    ["'it''s'", "'IT'"],
  ])("if it is refused for beginning with %s", (text, shown) => {
    const check = (): void => checkBeginning(text, "migration");
    expect(check).toThrow(SyntaxError);
    expect(check).toThrow(`can't begin with ${shown};`);
  });

  it("if an old format has taken the end of a name for a keyword", () => {
    expect(storedDateFunctions(`CREATE TABLE "x""as" (a DEFAULT (date('now')))`, 0)).toEqual(["date"]);
  });
});

it.each([
  "CREATE INDEX i ON t (date(at))",
  "create index i on t (DaTe\t\n(at))",
  `CREATE TABLE t (at CHECK ("date"(at) > 0))`,
  "CREATE TABLE t (at, day AS ([date] /* of the event */ (at)))",
  "ALTER TABLE t ADD day AS (`date` -- of the event\n(at))",
])("finds the date function that is stored in %j", (statement) => {
  expect(storedDateFunctions(statement)).toEqual(["date"]);
});
