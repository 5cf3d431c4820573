import { msgpackCodec, replicatedMachine, sessionCodec, withSessions } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { catchWarnings } from "../support/warnings.js";
import { bugWith } from "../support/bugs.js";

const bare = (fields: object): object => Object.assign(Object.create(null) as object, fields);

/** What the reducer returns for each action. */
const STATES: Record<string, () => unknown> = {
  groups: () => Object.freeze({ lists: [1, bare({ even: [2], inner: bare({}) })] }),
  map: () => bare({ seen: new Map() }),
  proto: () => bare({ ["__proto__"]: 1 }),
  cycle: () => ((self) => Object.assign(self, { self }))(bare({})),
};
const GROUPS = { lists: [1, { even: [2], inner: {} }] };

const open = (initial: unknown = null) =>
  openTestStores({ reducer: (_: unknown, name: string) => STATES[name]?.(), initial });

describe("an object without a prototype in the state", () => {
  test.each(["a member", "a member with a key", "a remote store"])("from %s becomes an ordinary one", async (who) => {
    await using cluster = await open();
    const leader = await cluster.leader();
    const store = who === "a remote store" ? await cluster.connect() : leader;
    await store.dispatch("groups", who === "a member with a key" ? { key: "k" } : {});
    const state = (await leader.read()) as typeof GROUPS;
    expect(state).toEqual(GROUPS);
    expect([Object.getPrototypeOf(state.lists[1]), Object.isFrozen(state.lists[1])]).toEqual([Object.prototype, true]);
  });

  test("may be the initial state", async () => {
    await using cluster = await open(bare({ count: 0 }));
    expect(Object.getPrototypeOf((await cluster.leader()).state.value)).toBe(Object.prototype);
  });

  test.each([
    ["map", "state.seen is an instance of Map"],
    ["proto", "has the key __proto__"],
    ["cycle", "state.self"],
  ])("is checked like any other: %s", async (name, problem) => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    await using cluster = await open();
    await expect((await cluster.leader()).dispatch(name)).rejects.toMatchObject(bugWith(problem));
  });

  test("stays refused for an action of an earlier release, whose caller was told so", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const machine = withSessions(
      replicatedMachine((_: unknown, name: string) => STATES[name]?.(), null),
      { resultCodec: msgpackCodec() },
    );
    const action = { type: "command", session: 1, ackedThrough: 0, wallTime: 0, command: "groups" } as const;
    const actions = ([2, 3, 2] as const).map((format, at) => ({ ...action, sequence: at + 1, format }));
    const log = [{ type: "openSession", wallTime: 0, format: 2 } as const, ...actions];
    const [, ...outcomes] = await machine.apply(log.map((command, at) => ({ index: at + 1, term: 1, command })));
    const refused = { value: { ok: false, message: expect.stringMatching(/without a prototype.*rxraft upgrade/) } };
    expect(outcomes).toMatchObject([refused, { value: { ok: true } }, refused]);
  });
});

test.each([3, 8] as const)("sessionCodec keeps format %i of a command, with and without terms", (format) => {
  const codec = sessionCodec(msgpackCodec<string>());
  const action = { type: "command", session: 1, sequence: 1, ackedThrough: 0, wallTime: 0, command: "x" } as const;
  for (const terms of [{}, { terms: { user: "ann" } }]) {
    const command = { ...action, format, ...terms } as const;
    expect(codec.decode(codec.encode(command))).toEqual(command);
  }
});
