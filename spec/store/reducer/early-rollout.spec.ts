import { EVOLUTION_FORMAT } from "../../../lib/base/formats.js";
import { storeMachine } from "../../../lib/store/reducer/replicated-machine.js";

const reducer = (state: object): object => state;
const OLD = { name: "" };
const migrations = { 1: { before: reducer, initial: OLD, up: ({ name }: typeof OLD) => ({ names: [name] }) } };
const upgraded = () => storeMachine({ reducer, initial: { names: [] }, version: 1, migrations, logsInitial: true });
const change = {
  type: "initial",
  format: EVOLUTION_FORMAT,
  version: 1,
  stateVersion: 1,
  state: null,
  after: 0,
  initial: "",
};
const INITIAL = { index: 5, term: 1, command: undefined, change };

test.each([
  ["without a snapshot", false],
  ["with a snapshot of the version before", true],
])("if `initial` is too large for the log, a member %s begins in the logged version", async (_, hasSnapshot) => {
  const machine = upgraded();
  if (hasSnapshot) await machine.restore(storeMachine({ reducer, initial: OLD, logsInitial: true }).snapshot());
  await machine.apply([INITIAL]);
  expect(machine.held.stored()).toEqual({ state: { names: [] }, index: 5 });
});

test("snapshots keep the version of a state whose first action came before a newer `initial`", async () => {
  let machine = upgraded();
  await machine.apply([{ index: 4, term: 1, command: "old" }, INITIAL]);
  for (let restarts = 0; restarts < 2; restarts += 1) {
    const snapshot = machine.snapshot();
    machine = upgraded();
    machine.evolution.expectSnapshot(change.version, change.format);
    await machine.restore(snapshot);
    expect([machine.held.stored().state, machine.evolution.pending]).toEqual([OLD, 1]);
  }
});
