import { firstValueFrom, take, toArray } from "rxjs";
import {
  createRaftNode,
  EncodingError,
  MemoryNetwork,
  MemoryStorage,
  openReplicated,
  type ReducerContext,
  waitFor,
} from "../../lib/index.js";
import { ListMachine } from "../support/list-machine.js";
import { type Program, RolloutCluster } from "../support/rollout-cluster.js";
import { catchWarnings } from "../support/warnings.js";
import { bugWith } from "../support/bugs.js";

const parts = (): {
  id: string;
  peers: { a: string };
  storage: MemoryStorage;
  transport: ReturnType<MemoryNetwork["transport"]>;
} => ({
  id: "a",
  peers: { a: "" },
  storage: new MemoryStorage(),
  transport: new MemoryNetwork().transport(),
});

afterEach(() => jest.restoreAllMocks());

describe("a codec that encodes each command into the same Buffer", () => {
  it("gets every command into the log, and decodes Buffers", async () => {
    const scratch = Buffer.alloc(1);
    const commandCodec = { encode: (text: string) => scratch.fill(text), decode: (bytes: Uint8Array) => String(bytes) };
    await using node = createRaftNode({ ...parts(), commandCodec, stateMachine: new ListMachine() });
    await node.start();
    await waitFor(node, ({ role }) => role === "leader");
    await node.proposeBatch(["a", "b", "c"]);
    const logged = await firstValueFrom(node.committed().pipe(take(3), toArray()));
    expect(logged.map(({ command }) => command)).toEqual(["a", "b", "c"]);
  });
});

describe("an instance in an action", () => {
  class Payment {
    readonly cents = 250;
  }
  class Secret {
    readonly #cents = 250;
    get cents(): number {
      return this.#cents;
    }
  }

  it("arrives as a plain object, unless that would lose its content", async () => {
    await using store = await openReplicated<unknown, unknown>({
      node: parts(),
      reducer: (_, action) => action,
      initial: null,
    });
    await store.dispatch({ payment: new Payment() });
    for (const value of [new Secret(), new Map([[1, 2]]), Object.assign(new Error("no"), { code: 1 })])
      await expect(store.dispatch(value)).rejects.toThrow(EncodingError);
    expect(store.state.value).toStrictEqual({ payment: { cents: 250 } });
  });

  it("may have methods, and stand beside a Date, a Buffer and a Set", async () => {
    class Refund extends Payment {
      euros(): number {
        return this.cents / 100;
      }
    }
    const reducer = (_: unknown, action: unknown): string => JSON.stringify(action);
    await using store = await openReplicated({ node: parts(), reducer, initial: "" });
    await store.dispatch([new Refund(), new Date(0), Buffer.from([7]), new Set([1])]);
    expect(store.state.value).toBe('[{"cents":250},"1970-01-01T00:00:00.000Z",{"type":"Buffer","data":[7]},[1]]');
  });

  it("may have a getter if a reducer gives it to a timer or a will, or a migration does, as in logged entries", async () => {
    class Price extends Secret {
      readonly currency = "EUR";
    }
    function reducer(all: unknown[], action: unknown, { at, whenGone, now }: ReducerContext): unknown[] {
      if (action !== "set") return [...all, action];
      at("soon", now + 1, new Price());
      at("later", now + 60_000, "old");
      whenGone("gone", new Price());
      return all;
    }
    const program = { initial: [], reducer, context: true } as unknown as Program;
    const cluster = await RolloutCluster.started(program, {}, ["a"]);
    await cluster.dispatch("set");
    await cluster.settle();
    const migrations = { 1: { before: reducer, up: (all: unknown[]) => all, timers: () => new Price() } };
    await cluster.start("a", { ...program, version: 1, migrations });
    await cluster.settle(90_000);
    expect(cluster.states).toEqual([[{ currency: "EUR" }, { currency: "EUR" }, { currency: "EUR" }]]);
  });
});

describe("an ordinary value", () => {
  const open = () => openReplicated<unknown, unknown>({ node: parts(), reducer: (_, action) => action, initial: null });

  it("a Set in an action arrives as an array", async () => {
    await using store = await open();
    await store.dispatch({ tags: new Set(["x", new Set([1])]) });
    expect(store.state.value).toStrictEqual({ tags: ["x", [1]] });
    await expect(store.dispatch(new Set([new Map()]))).rejects.toThrow("value.0 is an instance of Map");
  });

  it("a Date of a test's fixed clock is stored, and survives a snapshot after the test", async () => {
    await using store = await open();
    const RealDate = Date;
    globalThis.Date = class FixedDate extends RealDate {} as DateConstructor;
    try {
      await store.dispatch({ at: new Date(86_400_000) });
      expect((store.state.value as { at: Date }).at).toBeInstanceOf(Date);
    } finally {
      globalThis.Date = RealDate;
    }
    expect(JSON.stringify(store.state.value)).toBe('{"at":"1970-01-02T00:00:00.000Z"}');
    await expect(store.node.takeSnapshot()).resolves.toMatchObject({ bytes: expect.any(Number) });
  });

  it("another subclass of Date stays refused where it would lose something", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    class Day extends Date {}
    class Zoned extends Date {
      override getHours(): number {
        return 0;
      }
    }
    await using store = await openReplicated<unknown, unknown>({
      node: parts(),
      reducer: () => new Day(0),
      initial: 0,
    });
    await expect(store.dispatch(new Zoned(0))).rejects.toThrow(EncodingError);
    await expect(store.dispatch(1)).rejects.toMatchObject(bugWith("state is an instance of Day"));
  });
});
