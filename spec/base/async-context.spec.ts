import { AsyncLocalStorage } from "node:async_hooks";
import { concatMap, Observable, share, Subject, switchMap } from "rxjs";
import type * as Contexts from "../../lib/base/async-context.js";
import { withoutContext } from "../../lib/base/async-context.js";
import { proposeTo, whileLeader } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";

const visitor = new AsyncLocalStorage<string>();
const current = () => visitor.getStore();

function loadAnew() {
  let loaded!: typeof Contexts;
  jest.isolateModules(() => (loaded = jest.requireActual("../../lib/base/async-context.js")));
  return loaded;
}

describe("the empty context", () => {
  it("has no visitor, even if a visitor's request has loaded rxraft", () => {
    expect(visitor.run("ann", () => loadAnew().withoutContext(current))).toBeUndefined();
  });

  it("keeps nothing of the work that runs in it", () => {
    withoutContext(() => visitor.enterWith("ann"));
    expect(withoutContext(current)).toBeUndefined();
    expect(withoutContext(() => visitor.run("bob", () => withoutContext(current)))).toBeUndefined();
  });
});

describe("without the modules of Node.js", () => {
  afterEach(() => {
    jest.restoreAllMocks();
    Reflect.deleteProperty(globalThis, "AsyncLocalStorage");
  });

  it.each([
    ["a bound function is simply called", {}, "hello bob"],
    ["the global of an edge runtime keeps the context", { AsyncLocalStorage }, "hello ann"],
  ])("%s", (_, globals, greeting) => {
    jest.spyOn(process, "getBuiltinModule").mockImplementation(() => {
      throw new Error("not supported in the Edge Runtime");
    });
    Object.assign(globalThis, globals);
    const { bindContext } = loadAnew();
    const greet = visitor.run("ann", () => bindContext((word: string) => `${word} ${current()}`));
    expect(visitor.run("bob", () => greet("hello"))).toBe(greeting);
  });
});

test("an action keeps the context of its emitter on its way through a pipe, a shared pipe or a job", async () => {
  await using cluster = await openTestStores({ ids: ["a"], reducer: (count: number) => count + 1, initial: 0 });
  const [store, actions, seen] = [cluster.member("a"), new Subject<void>(), [] as unknown[]];
  const target = { dispatch: () => Promise.resolve(seen.push(current())) };
  const piped = store.connection.pipe(switchMap(() => actions));
  const shared = piped.pipe(share());
  for (const source of [piped, shared, shared, whileLeader(store, () => actions)])
    visitor.run("bob", () => source.pipe(proposeTo(target)).subscribe());
  await cluster.advance(1_000);
  visitor.run("ann", () => actions.next());
  expect(seen).toEqual(["ann", "ann", "ann", "ann"]);
});

test("an operator may give its subscriber another context", async () => {
  await using cluster = await openTestStores({ ids: ["a"], reducer: (count: number) => count + 1, initial: 0 });
  const seen: unknown[] = [];
  const asAnn = (source: Observable<number>) =>
    new Observable((subscriber) => source.subscribe((value) => visitor.run("ann", () => subscriber.next(value))));
  cluster
    .member("a")
    .state.pipe(asAnn)
    .subscribe(() => seen.push(current()));
  await cluster.member("a").dispatch(null);
  expect(seen).toEqual(["ann", "ann"]);
});

test("the subscribers of a shared pipe that delays its values keep their own contexts", async () => {
  await using cluster = await openTestStores({ ids: ["a"], reducer: (count: number) => count + 1, initial: 0 });
  const [store, seen] = [cluster.member("a"), [] as unknown[]];
  const shared = store.state.pipe(
    concatMap(() => store.read()),
    share(),
  );
  for (const name of ["ann", "bob"]) visitor.run(name, () => shared.subscribe(() => seen.push(current())));
  await cluster.advance(1_000);
  expect(seen).toEqual(["ann", "bob"]);
});
