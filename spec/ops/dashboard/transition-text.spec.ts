import { actionOf, linesOf } from "../../../lib/ops/dashboard/transition-text.js";
import { summaryOf } from "../../../lib/ops/http/inspect/summary.js";
import type { Transition } from "../../../lib/store/transitions.js";

const summary = (fields: Partial<Transition>) =>
  summaryOf({ index: 1, origin: "dispatch", ...fields }, "1:1", 0, false);
const textsOf = (fields: Partial<Transition>) =>
  linesOf(summary(fields)).map((line) => line.map(({ text }) => text).join(""));

test.each<[string, string, unknown[], string]>([
  ["its values in place", "SET a = ?,\n  b = ?, c = ?", ["O'Hara?", null, -7], "SET a = 'O''Hara?', b = NULL, c = -7"],
  ["JSON without escapes", "VALUES (?)", ['{"a":["b"]}'], `VALUES ('{"a":["b"]}')`],
  ["no value in quotes or comments", `'?''?' "?" [?] /* ? */ -- ?\n?`, [1], `'?''?' "?" [?] /* ? */ -- ?\n1`],
  ["numbered parameters", "?2, ?1, ?", [1, 2, 3], "2, 1, 3"],
  ["named parameters", ":a, ?, $b, x$b, :a", [{ a: 1, $b: "b" }, 2], "1, 2, 'b', x$b, 1"],
  ["as much as is left of cut values", "?, ?, ?", [1, "x".repeat(2000), 3], `1, '${"x".repeat(996)}…, ?`],
  ["a list of values if one has no place", "?, …", [1, 2], "1, … ← [1, 2]"],
])("a statement shows %s", (_, text, values, shown) => {
  expect(textsOf({ statements: [{ text, values, changes: 2 }] })).toEqual([`${shown} (2 rows)`]);
});

test("a change shows JSON within a string without escapes", () => {
  expect(textsOf({ before: { a: "x,y" }, after: { a: '{"b":1}' } })).toEqual([`state.a: "x,y" → '{"b":1}'`]);
});

test("a transaction reads as a call, and a reducer's action as JSON", () => {
  const action = ["pay", 7, ["card"]];
  expect(actionOf(summary({ action, statements: [] }))).toBe('pay(7, ["card"])');
  expect(actionOf(summary({ action: ["tidy"], statements: [] }))).toBe("tidy()");
  expect(actionOf(summary({ action }))).toBe('["pay", 7, ["card"]]');
});
