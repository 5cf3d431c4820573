/** A server shares one client among its visitors, and finds their credentials in the async context. */
import { AsyncLocalStorage } from "node:async_hooks";
import { firstValueFrom } from "rxjs";
import { AccessError } from "rxraft";
import { connect, type ConnectOptions } from "rxraft/client";
import { storeHandler } from "rxraft/ops";
import { openTestStores } from "rxraft/testing";
import { listen } from "../../support/served-store.js";

const visitor = new AsyncLocalStorage<string>();

/** Connects as Ann. A token is the name of its user, and then any digits. */
async function connected(options: ConnectOptions) {
  const stack = new AsyncDisposableStack();
  const queries = { me: ({ user }: { user: string }) => user };
  const cluster = stack.use(await openTestStores({ ids: ["a"], initial: 0, reducer: (n) => n, queries }));
  const handler = storeHandler(cluster.member("a"), {
    authorize({ headers }) {
      const user = /ann|bob/.exec(`${headers.authorization} ${headers.cookie}`)?.[0];
      return user === undefined ? null : { user, view: () => user, queries: ["me"] };
    },
  });
  const { url } = await listen(handler, (close) => stack.defer(async () => void (await close())));
  const store = stack.use(await visitor.run("ann", () => connect(url, options)));
  const me = store.follow("me");
  await visitor.run("ann", () => (me.subscribe({ error: () => undefined }), firstValueFrom(me)));
  return Object.assign(stack, { store, values: [() => store.state.value, () => me.value] });
}

it.each<[string, ConnectOptions]>([
  ["token", { token: () => visitor.getStore() }],
  [
    "token beside a header that is new each time",
    { token: () => visitor.getStore(), headers: () => ({ "X-Nonce": String(Math.random()) }) },
  ],
  ["token that throws without a visitor", { token: () => (visitor.getStore() as string).trim() }],
  ["headers", { headers: () => ({ cookie: visitor.getStore(), "X-Request-Id": String(Math.random()) }) }],
  [
    "headers beside an asynchronous token",
    { token: () => Promise.resolve("service"), headers: () => ({ cookie: visitor.getStore() }) },
  ],
])("with a function %s, only the user who has connected gets a value", async (_, options) => {
  await using client = await connected(options);
  for (const read of client.values) {
    expect(() => visitor.run("bob", read)).toThrow(AccessError);
    expect(read).toThrow(AccessError);
    expect(visitor.run("ann", read)).toBe("ann");
  }
  expect(client.store.connection.value).toBe("live");
});

it("gives the value to another token of the same user, once a member has named that user", async () => {
  await using client = await connected({ token: () => visitor.getStore() });
  await visitor.run("ann2", () => client.store.query("me"));
  expect(client.values.map((read) => visitor.run("ann2", read))).toEqual(["ann", "ann"]);
});

describe("credentials that don't depend on the context give every reader the value", () => {
  it("after their renewal", async () => {
    let token = "ann1";
    await using client = await connected({ token: () => token });
    token = "ann2";
    expect(client.values.map((read) => visitor.run("bob", read))).toEqual(["ann", "ann"]);
  });

  it("if each call makes a new token", async () => {
    let count = 0;
    await using client = await connected({ token: () => `ann${(count += 1)}` });
    expect(client.values.map((read) => read())).toEqual(["ann", "ann"]);
  });

  it("and an asynchronous function is not asked", async () => {
    const token = jest.fn(() => Promise.resolve("ann"));
    await using client = await connected({ token });
    token.mockClear();
    expect(client.values.map((read) => read())).toEqual(["ann", "ann"]);
    expect(token).not.toHaveBeenCalled();
  });
});
