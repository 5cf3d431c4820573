import { EncodingError } from "../../../lib/index.js";
import type { Context } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";

it("a transaction with more than a million parts is told to split, and a smaller one works", async () => {
  await using cluster = await openTestDatabases({
    ids: ["a"],
    node: { compare: false, requestTimeoutMs: 300_000 },
    migrations: ["CREATE TABLE notes (n)"],
    transactions: {
      add({ sql }: Context, count: number) {
        for (let n = 0; n < count; n += 1) sql`INSERT INTO notes VALUES (${n})`;
      },
    },
  });
  const db = cluster.member("a");
  const refused = db.run("add", 200_000);
  await expect(refused).rejects.toThrow(EncodingError);
  await expect(refused).rejects.toThrow(/1000000 parts; split the transaction into smaller ones$/);
  await db.run("add", 199_900);
  expect(await db.read((sql) => sql`SELECT count(*) AS count FROM notes`)).toEqual([{ count: 199_900 }]);
});
