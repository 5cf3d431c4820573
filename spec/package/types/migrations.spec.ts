import { openReplicated } from "../../../lib/index.js";
import { MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";

type Todos = readonly { readonly text: string }[];

/** `npm run typecheck` checks this file. */
it("the last migration must return the state, and earlier ones need not", async () => {
  const transport = new MemoryNetwork().transport();
  const program = {
    node: { id: "a", peers: { a: "" }, storage: new MemoryStorage(), transport },
    reducer: (todos: Todos, text: string): Todos => [...todos, { text }],
    initial: [],
  };
  const toList = { before: (all: string, text: string) => `${all} ${text}`, up: (all: string) => all.split(" ") };
  const before = (texts: readonly string[], text: string) => [...texts, text];
  const right = { before, up: (texts: readonly string[]) => texts.map((text) => ({ text })) };
  const typo = { before, up: (texts: readonly string[]) => texts.map((txet) => ({ txet })) };
  const unchanged = { before: program.reducer, up: (todos: Todos) => todos };
  const onlyCompiled = (version: number) => [
    // @ts-expect-error -- the field has another name
    openReplicated({ ...program, version: 2, migrations: { 1: toList, 2: typo } }),
    // @ts-expect-error -- also with a context
    openReplicated({ ...program, context: true, version: 1, migrations: { 1: typo } }),
    openReplicated({ ...program, version: 3, migrations: { 1: toList, 2: right } }),
    openReplicated({ ...program, version: 3, migrations: { 1: toList, 2: right, 3: unchanged } }),
    openReplicated({ ...program, version: 1, migrations: { 1: { before: program.reducer, up: (state) => state } } }),
    openReplicated({
      ...program,
      version: 2,
      migrations: { 1: { ...toList, initial: "" }, 2: { before, up: right.up, stateCodec: null } },
    }),
    openReplicated({ ...program, version, migrations: { 1: toList, 2: right } }),
  ];
  await using store = await openReplicated({ ...program, version: 2, migrations: { 1: toList, 2: right } });
  await store.dispatch("milk");
  const todos: Todos = store.state.value;
  expect([todos, typeof onlyCompiled]).toEqual([[{ text: "milk" }], "function"]);
});
