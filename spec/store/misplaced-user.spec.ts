import { firstValueFrom } from "rxjs";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";
import { catchWarnings } from "../support/warnings.js";
import { describeWithSqlite } from "../sqlite/support.js";

interface Context {
  readonly user: string;
}
type Loose = (context: Context, ...args: unknown[]) => unknown;

const ANN = { user: "ann" };
const whoAmI: Loose = ({ user }) => user;
const withDefault: Loose = (_, filter = {}) => filter;
const open = (mine: Loose) => openTestStores({ ids: ["a"], reducer: (n: number) => n, initial: 0, queries: { mine } });

describe("{ user } as the argument of a query", () => {
  it.each(["query", "follow"])("makes %s act as the member, and warn once without naming the user", async (method) => {
    using warnings = catchWarnings(/RXRAFT_USER_IGNORED/);
    await using test = await open(whoAmI);
    const store = test.member("a");
    const ask = () => (method === "query" ? store.query("mine", ANN) : firstValueFrom(store.follow("mine", ANN)));
    expect([await ask(), await ask()]).toEqual(["", ""]);
    expect([...warnings]).toEqual([expect.stringContaining('("mine", undefined, { user })')]);
    expect(warnings[0]).not.toContain("ann");
  });

  it.each<[string, Loose]>([
    ["a parameter", (_, filter) => filter],
    ["a parameter with a default", withDefault],
    ["a rest parameter", (...all) => all[1]],
    ["a bound function", withDefault.bind(null)],
    ["a wrapper that passes on `arguments`", jest.fn(withDefault)],
  ])("reaches %s without a warning", async (_, query) => {
    using warnings = catchWarnings(/RXRAFT_USER_IGNORED/);
    await using test = await open(query);
    expect(await test.member("a").query("mine", ANN)).toEqual(ANN);
    expect(warnings).toHaveLength(0);
  });

  it("gives no warning beside the option, or as a part of other data", async () => {
    using warnings = catchWarnings(/RXRAFT_USER_IGNORED/);
    await using test = await open(whoAmI);
    expect(await test.member("a").query("mine", ANN, ANN)).toBe("ann");
    expect(await test.member("a").query("mine", { page: 2, ...ANN })).toBe("");
    expect(warnings).toHaveLength(0);
  });
});

describeWithSqlite("{ user } as the last argument of a transaction", () => {
  it("gives a warning only if the transaction has no parameter for it", async () => {
    using warnings = catchWarnings(/RXRAFT_USER_IGNORED/);
    const add: Loose = ({ user }, item) => [user, item];
    await using test = await openTestDatabases({ ids: ["a"], migrations: [], transactions: { add } });
    const db = test.member("a");
    expect(await db.run("add", ANN)).toEqual(["", ANN]);
    expect(warnings).toHaveLength(0);
    expect(await db.run("add", "milk", { key: "first", ...ANN })).toEqual(["", "milk"]);
    expect([...warnings]).toEqual([expect.stringContaining('dispatch(["add", ...args], { user })')]);
  });
});
