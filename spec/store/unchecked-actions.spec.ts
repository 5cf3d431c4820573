import type { Committed } from "../../lib/base/ports.js";
import { msgpackCodec, sessionCodec, type SessionCommand, withSessions } from "../../lib/index.js";
import { type Reduced, type ReplicatedMachine, storeMachine } from "../../lib/store/reducer/replicated-machine.js";
import { catchWarnings } from "../support/warnings.js";

interface State {
  readonly list: unknown[];
  readonly moved?: { readonly deep: unknown };
}
type Action = keyof typeof ACTIONS;

const ACTIONS = {
  addBuffer: (state: State): State => ({ ...state, list: [...state.list, Buffer.of(1)] }),
  move: (state: State): State => ({ list: [], moved: { deep: state.list[0] } }),
  mutate(state: State): State {
    state.list.push("pushed");
    return state;
  },
};

function store(): ReplicatedMachine<State, Action> {
  return storeMachine<State, Action>({ initial: { list: [] }, reducer: (state, action) => ACTIONS[action](state) });
}

const checked = (command: Action): Committed<Action> => ({ index: 1, term: 1, command });
const unchecked = (command: Action): Committed<Action> => ({ ...checked(command), isUnchecked: true });

async function accepts(machine: ReplicatedMachine<State, Action>, ...batch: Committed<Action>[]): Promise<boolean[]> {
  return (await machine.apply(batch)).map(({ ok }) => ok);
}

describe("an action that is marked as unchecked", () => {
  it("may change the state and add what is not plain data, which other actions may not", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const machine = store();
    expect(await accepts(machine, checked("mutate"), checked("addBuffer"))).toEqual([false, false]);
    expect(await accepts(machine, unchecked("mutate"), unchecked("addBuffer"))).toEqual([true, true]);
    expect(await accepts(machine, checked("mutate"), checked("addBuffer"))).toEqual([false, false]);
    expect(machine.current.value.state).toEqual({ list: ["pushed", Buffer.of(1)] });
  });

  it("leaves a state on which a replaying node and a restored node accept the same actions", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const [replayed, source, restored] = [store(), store(), store()];
    await accepts(replayed, unchecked("addBuffer"));
    await accepts(source, unchecked("addBuffer"));
    await restored.restore(source.snapshot());
    for (const machine of [replayed, restored])
      expect(await accepts(machine, checked("mutate"), checked("move"))).toEqual([false, true]);
    expect(restored.current.value.state).toStrictEqual(replayed.current.value.state);
    for (const machine of [replayed, restored]) expect(await accepts(machine, checked("addBuffer"))).toEqual([false]);
  });

  it("does not change a snapshot that was begun before it", async () => {
    const [machine, restored] = [store(), store()];
    await accepts(machine, unchecked("mutate"));
    const snapshot = machine.snapshot();
    await accepts(machine, unchecked("mutate"));
    await restored.restore(snapshot);
    expect(restored.current.value.state).toEqual({ list: ["pushed"] });
    expect(await accepts(restored, unchecked("mutate"))).toEqual([true]);
    expect(restored.current.value.state).toEqual(machine.current.value.state);
  });

  it("keeps its mark through the codec and the sessions", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const codec = sessionCodec(msgpackCodec<Action>());
    const machine = withSessions(store(), { resultCodec: msgpackCodec<Reduced>() });
    const commands: SessionCommand<Action>[] = [
      { type: "plain", command: "addBuffer" },
      { type: "plain", command: "addBuffer", isUnchecked: true },
    ];
    const batch = commands.map((each, i) => ({ index: i + 1, term: 1, command: codec.decode(codec.encode(each)) }));
    expect(await machine.apply(batch)).toMatchObject([{ value: { ok: false } }, { value: { ok: true } }]);
  });
});
