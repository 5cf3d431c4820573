import { firstValueFrom } from "rxjs";
import { ConfigError } from "../../../lib/index.js";
import { BackgroundSweep } from "../../../lib/store/queries/background-sweep.js";
import { openTestDatabases } from "../../../lib/testing/index.js";

describe("a followed query that also reads a variable, after a write to another table,", () => {
  afterEach(() => jest.restoreAllMocks());

  it.each([
    ["is current among 100", { own: 60, remote: 40 }, [1, 1]],
    ["is current on the member, however many its clients follow", { own: 100, remote: 1 }, [1, 0]],
    ["is skipped among more", { own: 101, remote: 1 }, [0, 0]],
    ["is skipped with pureQueries", { own: 1, remote: 1, pureQueries: true }, [0, 0]],
  ])("%s", async (_, { own, remote, ...options }, expected) => {
    jest.spyOn(BackgroundSweep.prototype, "request").mockReturnValue();
    let now = 0;
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations: ["CREATE TABLE tasks (due); INSERT INTO tasks VALUES (5); CREATE TABLE ticks (at)"],
      transactions: { tick: ({ sql }) => sql`INSERT INTO ticks VALUES (1)` },
      queries: { overdue: ({ sql }, _page: number) => sql`SELECT 1 FROM tasks WHERE due < ${now}`.length },
      ...options,
    });
    const client = await test.connect();
    const lists = [
      Array.from({ length: own }, (_, page) => test.member("a").follow("overdue", page)),
      Array.from({ length: remote }, (_, page) => client.follow("overdue", page)),
    ];
    await Promise.all(lists.flat().map((stream) => (stream.subscribe(), firstValueFrom(stream))));
    now = 10;
    await client.dispatch(["tick"]);
    expect(lists.flatMap((list) => [...new Set(list.map(({ value }) => value))])).toEqual(expected);
  });

  it("needs pureQueries to be true or false", async () => {
    await expect(openTestDatabases({ migrations: [], pureQueries: "yes" as never })).rejects.toThrow(ConfigError);
  });
});
