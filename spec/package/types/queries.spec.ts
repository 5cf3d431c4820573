import { firstValueFrom, type Observable, of, switchMap } from "rxjs";
import { openReplicated, type ReplicatedStore, Table } from "../../../lib/index.js";
import { connect, type StoreOf } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { MemoryStorage } from "../../../lib/node/storage/memory.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";

interface Todo {
  readonly user: string;
  readonly id: number;
}

/** `npm run typecheck` checks this file. */
it("types reach from a member's queries to its page", async () => {
  await using member = await openReplicated({
    node: { id: "a", peers: { a: "" }, storage: new MemoryStorage(), transport: new MemoryNetwork().transport() },
    initial: { todos: new Table<Todo>() },
    reducer: ({ todos }, todo: Todo) => ({ todos: todos.with([todo.user, todo.id], todo) }),
    result: ({ todos }) => todos.size,
    queries: {
      mine: ({ state, user }, from: number) => state.todos.range({ prefix: [user], from: [user, from], limit: 20 }),
      first: ({ state }) => state.todos.range({ limit: 1 })[0],
    },
  });
  const handler = storeHandler(member, {
    authorize: () => ({ user: "ann", view: ({ todos }) => ({ count: todos.size }), queries: ["mine"] }),
  });
  async function page() {
    const todos: StoreOf<typeof handler> = await connect("/todos");
    const mine: Observable<Todo[]> = todos.follow("mine", 0);
    const first: Todo | null = await todos.query("first", undefined, { timeoutMs: 1 });
    const { value }: { value: number } = await todos.dispatch({ user: "ann", id: todos.state.value.count });
    // @ts-expect-error -- there is no such query
    todos.follow("yours", 0);
    // @ts-expect-error -- the argument is a number
    await todos.query("mine", "0");
    // @ts-expect-error -- the argument is required
    await todos.query("mine");
    return [mine, first, value, await (await connect("/untyped")).query("any", 1)];
  }
  const plain: ReplicatedStore<{ todos: Table<Todo> }, Todo, number> = member;
  await plain.dispatch({ user: "", id: 1 });
  expect([await member.query("mine", 0), typeof page]).toEqual([[{ user: "", id: 1 }], "function"]);
  handler.close();
});

it("types reach from the queries of a test cluster to its members and clients", async () => {
  await using cluster = await openTestStores({
    reducer: (words: string[], word: string) => [...words, word],
    initial: [],
    queries: { all: ({ state }) => state },
  });
  const client = await cluster.connect({ state: false });
  await client.dispatch("milk");
  const answers: string[][] = [await cluster.member("a").query("all"), await client.query("all")];
  expect(answers).toEqual([["milk"], ["milk"]]);
  // @ts-expect-error -- there is no such query
  await expect(client.query("typo")).rejects.toThrow("no query");
});

it("follow takes its argument from an operator, and the options of its kind of store", async () => {
  const queries = { greet: ({ user }: { user: string }, word: string) => `${word} ${user}`, one: () => 1 };
  await using cluster = await openTestStores({ reducer: (count: number) => count + 1, initial: 0, queries });
  const member = cluster.member("a");
  const client = await cluster.connect({ state: false });
  const greetings: Observable<string>[] = [
    of("hello").pipe(switchMap((word) => member.follow("greet", word))),
    of("hello").pipe(switchMap((word) => client.follow("greet", word, { timeoutMs: 1_000 }))),
  ];
  for (const greeting of greetings) expect(await firstValueFrom(greeting)).toMatch(/^hello /);
  // @ts-expect-error -- the argument is a string
  of(7).pipe(switchMap((word) => client.follow("greet", word)));
  expect(await firstValueFrom(client.follow("one"))).toBe(1);
  expect(await firstValueFrom(member.follow("one", undefined, { user: 7 }))).toBe(1);
  expect(await firstValueFrom(member.follow("greet", "hello", { user: "ann" }))).toBe("hello ann");
  // @ts-expect-error -- a client can't name its user
  await expect(firstValueFrom(client.follow("greet", "hello", { user: "ann" }))).rejects.toThrow("user");
  // @ts-expect-error -- there is no such option
  await expect(firstValueFrom(member.follow("greet", "hello", { usr: "ann" }))).rejects.toThrow("usr");
});
