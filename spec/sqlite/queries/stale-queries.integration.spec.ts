import type { QueryContext } from "../../../lib/open/sqlite/index.js";
import { clusters, PATIENT } from "../members.js";
import { PROGRAM, texts } from "../databases.js";

describe("a stale query of openDatabase", () => {
  const cluster = clusters();

  it("waits for the migration that creates its table", async () => {
    const members = await cluster("a", "b");
    const program = { ...PROGRAM, queries: { texts: ({ sql }: QueryContext) => texts(sql) } };
    const a = await members.open("a", program);
    const early = a.query("texts", undefined, { consistency: "stale", ...PATIENT });
    const [answer] = await Promise.all([early, members.open("b", program)]);
    expect(answer).toEqual([]);
  });
});
