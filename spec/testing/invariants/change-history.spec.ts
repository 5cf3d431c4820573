import { type Configuration, configurationOf, type Membership } from "../../../lib/core/configuration.js";
import { ChangeHistory, type MembershipCall } from "../../../lib/testing/invariants/agreed-log.js";

const OLD = configurationOf({ a: "a", b: "b", c: "c" });
const NEW: Configuration = configurationOf({ a: "a#1", b: "b" });
const JOINT: Configuration = { ...NEW, votersOutgoing: OLD.voters, nodes: { ...OLD.nodes, ...NEW.nodes } };
const COMMITTED: readonly Membership[] = [
  { index: 1, configuration: OLD },
  { index: 5, configuration: JOINT },
  { index: 6, configuration: NEW },
];
const CALL: MembershipCall = {
  node: "a",
  change: { remove: ["c"], setAddress: { a: "a#1" } },
  uniqueAddress: "a#1",
  expected: null,
};
const DONE = { index: 6, configuration: NEW };

describe("a change that a node reports as done", () => {
  const history = new ChangeHistory(COMMITTED);

  test("passes the check when its result is committed and its precondition held", () => {
    expect(() => history.doneChangesAreCommitted(CALL, DONE)).not.toThrow();
    expect(() => history.doneChangesAreCommitted({ ...CALL, expected: 1 }, DONE)).not.toThrow();
  });

  test.each<[string, MembershipCall, Membership, string]>([
    ["the log has no configuration at the reported index", CALL, { index: 7, configuration: NEW }, "there is none"],
    [
      "the log has another configuration at the reported index",
      CALL,
      { index: 1, configuration: NEW },
      "there is {a b c}",
    ],
    ["the reported configuration is joint", CALL, { index: 5, configuration: JOINT }, "not the end of a change"],
    ["the log has no such change", { ...CALL, uniqueAddress: "a#2" }, DONE, "no committed configuration shows it"],
    [
      "the change is invalid",
      { ...CALL, uniqueAddress: null, change: { voters: [] } },
      DONE,
      'answers {a b} at 6, which is not the result of applying {"voters":[]} to {a b c}',
    ],
    [
      "the change has another result",
      { ...CALL, change: { remove: ["b"], setAddress: { a: "a#1" } } },
      DONE,
      "a answers {a b} at 6",
    ],
    ["the precondition names another configuration", { ...CALL, expected: 5 }, DONE, "asked to change the one at 5"],
  ])("fails the check when %s", (_name, call, answer, words) => {
    expect(() => history.doneChangesAreCommitted(call, answer)).toThrow(words);
  });
});

test("a refused change fails the check as soon as its joint configuration is in the log", () => {
  const committed: Membership[] = COMMITTED.slice(0, 1);
  const history = new ChangeHistory(committed);
  history.noteRefused(CALL, "another change is under way");
  expect(() => history.refusedChangesNeverHappened()).not.toThrow();
  committed.push({ index: 5, configuration: JOINT });
  expect(() => history.refusedChangesNeverHappened()).toThrow(
    "refused changes never take effect: a#1 is in the configuration at 5; the caller was told: another change is under way",
  );
});
