import { AsyncLocalStorage } from "node:async_hooks";
import { ignoreElements, mergeWith, Subject } from "rxjs";
import type * as Contexts from "../../lib/base/async-context.js";
import { withoutContext } from "../../lib/base/async-context.js";
import { FakeNode } from "../support/fake-node.js";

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
    jest.spyOn(process, "getBuiltinModule").mockReturnValue(undefined);
    Object.assign(globalThis, globals);
    const { bindContext } = loadAnew();
    const greet = visitor.run("ann", () => bindContext((word: string) => `${word} ${current()}`));
    expect(visitor.run("bob", () => greet("hello"))).toBe(greeting);
  });
});

test("a value that a pipe merges into a node's stream keeps the context of its emitter", () => {
  const [actions, seen] = [new Subject<void>(), [] as unknown[]];
  new FakeNode().events.pipe(ignoreElements(), mergeWith(actions)).subscribe(() => seen.push(current()));
  visitor.run("ann", () => actions.next());
  expect(seen).toEqual(["ann"]);
});
