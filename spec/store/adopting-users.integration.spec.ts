/** Runs `dispatchFor` of docs/recipes/add-the-user.md, as it is written there. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { runInNewContext } from "node:vm";
import ts from "typescript";
import { KeyReusedError, type ReducerContext } from "../../lib/index.js";
import type { QueryContext, TransactionContext } from "../../lib/open/sqlite/index.js";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";
import { ROOT } from "../package/docs/markdown.js";
import { defined } from "../support/defined.js";

type Action = readonly ["order" | "nothing"];
type DispatchFor = (user: string, action: Action, key: string) => Promise<{ readonly index: number }>;

const page = readFileSync(join(ROOT, "docs/recipes/add-the-user.md"), "utf8");
const recipe = ts.transpile(defined(/^async function dispatchFor[^]*?^\}/m.exec(page))[0]);

const openReducer = () =>
  openTestStores({
    context: true,
    initial: [] as string[],
    reducer: (buyers: string[], [name]: Action, { user }: ReducerContext<Action>) =>
      name === "order" ? [...buyers, user] : buyers,
    queries: { buyers: ({ state }: { state: string[] }) => state },
  });

const openDatabase = () =>
  openTestDatabases({
    migrations: ["CREATE TABLE orders (user TEXT)"],
    transactions: {
      order: ({ sql, user }: TransactionContext) => void sql`INSERT INTO orders VALUES (${user})`,
      nothing: () => undefined,
    },
    queries: {
      buyers: ({ sql }: QueryContext) => sql<{ user: string }>`SELECT user FROM orders`.map(({ user }) => user),
    },
  }) as unknown as ReturnType<typeof openReducer>;

describe("a rollout that adds `user` to the keyed calls of a reducer", () => describeRollout(openReducer));
describe("a rollout that adds `user` to the keyed calls of a database", () => describeRollout(openDatabase));

function describeRollout(open: typeof openReducer): void {
  let cluster: Awaited<ReturnType<typeof open>>;
  beforeEach(async () => (cluster = await open()));
  afterEach(() => cluster.close());

  const before = (key: string) => cluster.member("a").dispatch(["order"], { key });
  const during = (key: string, user = "ann") => {
    const scope = { store: cluster.member("b"), NO_OP: ["nothing"], KeyReusedError };
    return (runInNewContext(`${recipe}; dispatchFor`, scope) as DispatchFor)(user, ["order"], key);
  };
  const after = (key: string) => cluster.member("c").dispatch(["order"], { key, user: "ann" });
  const buyers = () => cluster.member("a").query("buyers");

  it("repeats a call without the recipe", async () => {
    await before("k");
    await after("k");
    expect(await buyers()).toEqual(["", "ann"]);
  });

  it("gives a retry the first result, whichever step it crosses", async () => {
    expect(await before("old")).toEqual(await during("old"));
    expect(await during("new")).toEqual(await after("new"));
    expect(await after("newest")).toEqual(await during("newest"));
    expect(await buyers()).toEqual(["", "ann", "ann"]);
  });

  it("refuses a retry in the old code, and keeps the keys of users apart", async () => {
    const first = await during("k");
    await expect(before("k")).rejects.toThrow(KeyReusedError);
    expect(await during("k")).toEqual(first);
    await during("k", "bob");
    expect(await buyers()).toEqual(["ann", "bob"]);
  });

  it("applies a call once that the old and the new code take at the same time", async () => {
    const expectReuse = (error: unknown) => expect(error).toBeInstanceOf(KeyReusedError);
    await Promise.all([before("k").catch(expectReuse), during("k")]);
    expect(await buyers()).toHaveLength(1);
  });
}
