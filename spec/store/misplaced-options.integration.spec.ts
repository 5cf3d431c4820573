import { firstValueFrom } from "rxjs";
import { ConfigError, type Store } from "../../lib/index.js";
import type { TransactionContext } from "../../lib/open/sqlite/index.js";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";

interface Context {
  readonly user: string;
}
type Loose = (context: Context, ...args: unknown[]) => unknown;

const ANN = { user: "ann" };
const whoAmI: Loose = ({ user }) => user;
const withDefault: Loose = (_, filter = {}) => filter;
const open = (mine: Loose) => openTestStores({ ids: ["a"], reducer: (n: number) => n, initial: 0, queries: { mine } });
/** Keeps the source as it is written. */
const compiled = (source: string) => (0, eval)(`(${source})`) as Loose;

describe("options as the argument of a query", () => {
  it.each([ANN, { token: "s3cret" }, { token: undefined }, { consistency: "stale", timeoutMs: 5 }])(
    "are refused by a member and through a client, without showing %j",
    async (options) => {
      await using test = await open(whoAmI);
      for (const store of [test.member("a"), await test.connect()])
        for (const call of [() => store.query("mine", options), () => firstValueFrom(store.follow("mine", options))]) {
          const error = await call().catch((thrown: unknown) => thrown);
          expect(error).toBeInstanceOf(ConfigError);
          expect(String(error)).toContain(`query("mine", undefined, { ${Object.keys(options).join(", ")} })`);
          expect(String(error)).not.toMatch(/ann|s3cret/);
        }
    },
  );

  it.each([
    "context => context.user",
    "() => 0",
    "function ({ user, state: { a = [1, 2] } }) { return user; }",
    "({ user = 'a, b' } = {} /* no, more */,) => user",
    "(_, { limit = 20, order = 'new', tags = [] } = {}) => limit",
    "function (_, { limit: l } = {}) { return l; }",
    "({ mine({ user }) { return user.split(/,/); } }).mine",
  ])("are refused by %s", async (source) => {
    await using test = await open(compiled(source));
    await expect(test.member("a").query("mine", ANN)).rejects.toThrow(ConfigError);
  });

  it.each<[string, Loose]>([
    ["a parameter", (_, filter) => filter],
    ["a parameter with a default", withDefault],
    ["a parameter after one with a default", compiled("({ user = ')' } = {}, filter) => filter")],
    ["a parameter after a regular expression", compiled("({ user = /\\)/ } = {}, filter) => filter")],
    ["a destructured key", compiled("(_, { limit, user } = {}) => ({ user })")],
    ["a quoted key", compiled("(_, { 'user': u } = {}) => ({ user: u })")],
    ["a computed key", compiled("(_, { ['us' + 'er']: u } = {}) => ({ user: u })")],
    ["the rest of an object", compiled("(_, { limit, ...rest } = {}) => rest")],
    ["a rest parameter", (...all) => all[1]],
    ["a bound function", withDefault.bind(null)],
    ["a wrapper that passes on `arguments`", jest.fn(withDefault)],
  ])("reach %s", async (_, query) => {
    await using test = await open(query);
    expect(await test.member("a").query("mine", ANN)).toEqual(ANN);
  });

  it("are refused beside the right options too", async () => {
    await using test = await open(whoAmI);
    await expect(test.member("a").query("mine", ANN, ANN)).rejects.toThrow(ConfigError);
  });

  it("are refused beside an array, which is not the options of the call", async () => {
    await using test = await open(({ user }, _filter) => user);
    for (const store of [test.member("a"), await test.connect()]) {
      await expect(store.query("mine", ANN, [] as never)).rejects.toThrow(ConfigError);
      await expect(store.query("mine", ANN, {})).resolves.not.toBe("ann");
    }
  });

  it("pass in their place, and as a part of other data", async () => {
    await using test = await open(whoAmI);
    expect(await test.member("a").query("mine", undefined, ANN)).toBe("ann");
    for (const argument of [{ page: 2, ...ANN }, {}]) expect(await test.member("a").query("mine", argument)).toBe("");
  });
});

describe("options as an argument of a transaction", () => {
  it("are refused before any effect, unless the transaction has a parameter for them", async () => {
    const seen: unknown[] = [];
    const pay: Loose = (_, cents = 0) => (seen.push(cents), cents);
    await using test = await openTestDatabases({ ids: ["a"], migrations: [], transactions: { pay } });
    const [db, client] = [test.member("a"), await test.connect()];
    const key = { key: "first" };
    for (const call of [() => db.run("pay", 5, key), () => client.dispatch(["pay", 5, key])]) {
      await expect(call()).rejects.toThrow(ConfigError);
      await expect(call()).rejects.toThrow('dispatch(["pay", ...args], { key })');
    }
    expect(seen).toEqual([]);
    expect([await db.run("pay", key), (await db.dispatch(["pay", 5], key)).value]).toEqual([key, 5]);
  });
});

describe("options in the place of an optional parameter", () => {
  const IGNORING = [
    "({ user }, filter) => [user, filter?.word]",
    "({ user }, filter = {}) => [user, [].filter((row) => row.user === filter.word || row.token || row.key)]",
    "({ user }, { word, ...others }) => user",
    "({ user }, filter) => [user, { word: '', ...filter }.word]",
    "({ user }, filter) => ({ ...filter, rows: [user] })",
    "(...all) => [all[0].user]",
    "(context, filter) => ((inner) => inner(context, filter))(({ user }) => [user])",
    "({ user }, filter) => [].filter((row) => row.owner === user && row.text.includes(filter?.word))",
    "(c,f={})=>{const{user:u,token:t,key:k}=c,{limit:l=9}=f;return[u]}",
    "({user:t},r={})=>[t,r.word,[].filter(r=>r.user===t||r.token||r.key)]",
    "({ user }, filter) => [user, 'filter.user', /* filter.token filter.key */ filter.word]",
  ];
  const READING = [
    "(_, filter) => [].filter((row) => row.FIELD === filter.FIELD)",
    "(_, filter) => [].map(() => { const { FIELD: wanted } = { ...filter }; return wanted; })",
    "(_, { FIELD }) => []",
    "(...all) => all[1]['FIELD'].split('ann').filter(Boolean)",
    "(_, filter) => { const all = { limit: 5, ...filter }; return [].filter((row) => row.FIELD === all.FIELD); }",
    "(_, filter) => [].map(() => `${filter.FIELD}`)",
    "(_, filter) => { const owns = (row, wanted) => row.FIELD === wanted.FIELD; return [].filter((row) => owns(row, filter)); }",
    "(_, filter) => { const owns = (row, wanted) => row.FIELD === wanted.FIELD; return [{}].filter((row) => owns(row, filter)); }",
    "(_, filter) => Object.values(structuredClone(filter)).slice(1)",
  ];

  async function callsOf(source: string, argument: object, options?: object) {
    const [mine, touch] = [compiled(source), compiled(source)];
    const add: Loose = (context, ...args) => {
      (context as unknown as TransactionContext).sql`INSERT INTO calls VALUES (1)`;
      return touch(context, ...args);
    };
    const test = await openTestDatabases({
      ids: ["a"],
      migrations: ["CREATE TABLE calls (n)"],
      transactions: { mine, add },
      queries: { mine },
    });
    const calls = [test.member("a"), await test.connect()].flatMap((store) => [
      () => store.query("mine", argument, options),
      () => firstValueFrom(store.follow("mine", argument, options)),
      () =>
        (store as Store<unknown, unknown, unknown>).dispatch(["mine", argument], options).then(({ value }) => value),
    ]);
    return Object.assign(test, { calls });
  }

  it.each(IGNORING)("are refused by %s, unless the call has options", async (source) => {
    for (const argument of [ANN, { token: "s3cret" }, { token: undefined }, { key: "k", timeoutMs: 5 }]) {
      await using test = await callsOf(source, argument);
      for (const call of test.calls)
        await expect(call()).rejects.toThrow(/holds options of the call.*pass \{\} as the options/);
      await expect(test.member("a").run("add", argument)).rejects.toThrow(ConfigError);
      expect(await test.member("a").read((sql) => sql`SELECT * FROM calls`)).toEqual([]);
    }
    await using test = await callsOf(source, ANN, {});
    for (const call of test.calls) await expect(call()).resolves.toBeDefined();
  });

  it.each(READING)("reach %s, which reads them", async (source) => {
    for (const field of ["user", "token", "key"]) {
      await using test = await callsOf(source.replaceAll("FIELD", field), { [field]: "ann" });
      for (const call of test.calls) expect(await call()).toEqual([]);
    }
  });

  it.each(["(_, row) => JSON.stringify(row).length", "(_, filter) => Object.entries(filter).length"])(
    "reach %s, which takes all fields, unless one is a token",
    async (source) => {
      await using withUser = await callsOf(source, ANN);
      for (const call of withUser.calls) expect(await call()).toBeGreaterThan(0);
      await using withToken = await callsOf(source, { token: "s3cret" });
      for (const call of withToken.calls) await expect(call()).rejects.toThrow(ConfigError);
    },
  );

  it("pass if they say neither who calls nor what is a repeat", async () => {
    await using test = await callsOf("(_, filter) => []", { timeoutMs: 5 });
    for (const call of test.calls) expect(await call()).toEqual([]);
  });
});
