import { EVOLUTION_FORMAT } from "../../../lib/base/formats.js";
import { storeMachine } from "../../../lib/store/reducer/replicated-machine.js";

const reducer = (state: object): object => state;

test.each([
  ["without a snapshot", false],
  ["with a snapshot of the version before", true],
])("if `initial` is too large for the log, a member %s begins in the logged version", async (_, hasSnapshot) => {
  const old = { name: "" };
  const migrations = { 1: { before: reducer, initial: old, up: ({ name }: typeof old) => ({ names: [name] }) } };
  const machine = storeMachine({ reducer, initial: { names: [] }, version: 1, migrations, logsInitial: true });
  if (hasSnapshot) await machine.restore(storeMachine({ reducer, initial: old, logsInitial: true }).snapshot());
  const change = {
    type: "initial",
    format: EVOLUTION_FORMAT,
    version: 1,
    stateVersion: 1,
    state: null,
    after: 0,
    initial: "",
  };
  const entry = { index: 5, term: 1, command: undefined, change };
  await machine.apply([entry]);
  expect(machine.stored()).toEqual({ state: { names: [] }, index: 5 });
});
