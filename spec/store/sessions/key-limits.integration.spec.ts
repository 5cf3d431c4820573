import { OverloadedError } from "../../../lib/index.js";
import type { QueryContext, TransactionContext } from "../../../lib/open/sqlite/index.js";
import { MAX_KEYS } from "../../../lib/store/sessions/command-meta.js";
import { KEY_LIMIT } from "../../../lib/store/sessions/keys/key-limits.js";
import { openTestDatabases, openTestStores } from "../../../lib/testing/index.js";
import { describeWithSqlite } from "../../sqlite/support.js";
import { long } from "../../support/long.js";

const openReducer = () =>
  openTestStores({
    initial: 0,
    reducer: (count: number, _action: ["add"]) => count + 1,
    queries: { count: ({ state }: { state: number }) => state },
  });

const openDatabase = () =>
  openTestDatabases({
    migrations: ["CREATE TABLE notes (text TEXT)"],
    transactions: { add: ({ sql }: TransactionContext) => void sql`INSERT INTO notes VALUES ('')` },
    queries: { count: ({ sql }: QueryContext) => sql`SELECT 1 FROM notes`.length },
  }) as unknown as ReturnType<typeof openReducer>;

describe("the keys of a reducer", () => describeKeys(openReducer));
long(describeWithSqlite)("the keys of openDatabase", () => describeKeys(openDatabase));
afterEach(() => jest.restoreAllMocks());

async function expectOverload(call: Promise<unknown>, limit: number, advice: string) {
  await expect(call).rejects.toThrow(OverloadedError);
  await expect(call).rejects.toMatchObject({ limit, scope: "cluster", message: expect.stringContaining(advice) });
}

function describeKeys(open: typeof openReducer): void {
  const ANN = { state: false, grant: { user: "ann", allow: true } } as const;

  it("are limited by their bytes, of which one user gets a twentieth, until their hour has passed", async () => {
    jest.replaceProperty(KEY_LIMIT, "maxBytes", 20 * 100);
    await using test = await open();
    const [store, ann] = [test.member("b"), await test.connect(ANN)];
    const key = "k".repeat(100 - 64 - 3);
    await expectOverload(ann.dispatch(["add"], { key: `${key}+` }), 100, "use shorter keys");
    const { index } = await ann.dispatch(["add"], { key });
    await Promise.all(Array.from({ length: 19 }, (_, n) => store.dispatch(["add"], { key, user: 100 + n })));
    await test.advance(60 * 60_000);
    await expectOverload(store.dispatch(["add"], { key, user: "bob" }), 2_000, "use shorter keys");
    expect(await store.dispatch(["add"], { key, user: "ann" })).toMatchObject({ index });
    await test.advance(5 * 60_000);
    await store.dispatch(["add"], { key, user: "bob" });
    expect(await store.query("count")).toBe(21);
  });

  it("are limited by their number in an older cluster, until its upgrade", async () => {
    jest.replaceProperty(MAX_KEYS, "all", 1);
    const format = jest.replaceProperty(
      jest.requireActual<{ FORMAT: number }>("../../../lib/core/versions.js"),
      "FORMAT",
      5,
    );
    await using test = await open();
    const first = await test.member("a").dispatch(["add"], { key: "1" });
    await test.member("a").node.takeSnapshot();
    format.restore();
    for (const id of "abc") await (await test.restart(id)).read();
    const ann = await test.connect(ANN);
    for (const store of [test.member("b"), ann])
      await expectOverload(store.dispatch(["add"], { key: "2" }), 1, "`rxraft upgrade`");

    await test.member("b").node.upgrade();
    const second = await test.member("b").dispatch(["add"], { key: "2" });
    await ann.dispatch(["add"], { key: "2" });
    await test.member("b").node.takeSnapshot();
    for (const id of "abc") {
      const store = await test.restart(id);
      expect([await store.dispatch(["add"], { key: "1" }), await store.dispatch(["add"], { key: "2" })]).toEqual([
        first,
        second,
      ]);
      expect(await store.query("count")).toBe(3);
    }
  });
}
