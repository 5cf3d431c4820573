import { ActionRefusedError, msgpackCodec } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { catchWarnings } from "../support/warnings.js";
import { bugWith } from "../support/bugs.js";

type Change = (state: number[]) => unknown;

async function refusalOf(change: Change, options = {}) {
  using warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  const reducer = (state: number[], _action: null): number[] => (change(state), state);
  await using test = await openTestStores({ ids: ["a"], reducer, initial: [2, 1], ...options });
  const error: unknown = await test
    .member("a")
    .dispatch(null)
    .catch((thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(ActionRefusedError);
  return { error: error as ActionRefusedError, warning: warnings[0] };
}

it.each<[string, Change]>([
  ["push", (state) => state.push(3)],
  ["pop", (state) => state.pop()],
  ["shift", (state) => state.shift()],
  ["splice", (state) => state.splice(0, 1)],
  ["sort", (state) => state.sort()],
  ["an assignment", (state) => (state[0] = 3)],
])("%s in a reducer gives a warning that the state is frozen", async (_, change) => {
  const { error, warning } = await refusalOf(change);
  expect(warning).toContain("the state is frozen");
  expect(error).toMatchObject(bugWith(/^Cannot /));
});

it.each<[string, Change, object]>([
  ["another bug", () => (undefined as never)[0], {}],
  ["a store with a stateCodec", () => (Object.freeze([1]) as number[]).push(2), { stateCodec: msgpackCodec() }],
])("%s is not told that the state is frozen", async (_, change, options) => {
  const { error, warning } = await refusalOf(change, options);
  for (const text of [error.message, warning]) expect(text).not.toContain("the state is frozen");
});

it("a reducer's own refusal keeps its message, even if it begins like JavaScript's", async () => {
  const { error } = await refusalOf(() => {
    throw new Error("Cannot delete property 12: it has bookings");
  });
  expect(error.message).toMatch(/it has bookings$/);
});
