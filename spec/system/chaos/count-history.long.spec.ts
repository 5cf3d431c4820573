import { CountHistory } from "./count-history.js";

test.each([
  ["query", 15, 6, 0],
  ["query", 25, 6, 1],
  ["query", 25, 7, 0],
  ["draw", 25, 7, 1],
  ["draw", 25, 8, 0],
] as const)(
  "after a query from 10 to 20 has seen 7, a %s from %i that gets %i has %i problems",
  (kind, before, count, problems) => {
    const history = new CountHistory();
    history.note(kind, { before, after: 30, count });
    history.note("query", { before: 10, after: 20, count: 7 });
    expect(history.problems()).toHaveLength(problems);
  },
);
