import type { Configuration } from "../../../lib/core/configuration.js";
import type { CheckAnswer } from "../../../lib/node/comparison/messages.js";
import { NOT_COMPARED, Pass } from "../../../lib/node/comparison/pass.js";

const withVoters = (voters: string[], votersOutgoing: string[] = []): Configuration => ({
  voters,
  votersOutgoing,
  learners: ["a", "b", "c"].filter((id) => !voters.includes(id)),
  nodes: { a: { address: "a" }, b: { address: "b" }, c: { address: "c" } },
});

const answerWith = (digest: string): CheckAnswer => ({
  index: 7,
  runId: "run",
  migration: 0,
  isOutvoted: false,
  isReplayChanged: false,
  version: 0,
  isNew: false,
  differedThrough: 0,
  page: { kind: "digest", digest, scope: "", next: undefined },
});

it.each([
  ["outvotes a learner", withVoters(["a"]), ["b"]],
  ["outvotes nobody once others are becoming voters", withVoters(["a", "b", "c"], ["a"]), []],
  ["outvotes nobody once others have become voters", withVoters(["a", "b", "c"]), []],
])("the only voter at the start of a pass %s", (_name, latest, outvoted) => {
  const answers = new Map([
    ["a", answerWith("one")],
    ["b", answerWith("another")],
  ]);
  const check = { index: 7, answers, groups: [["a"], ["b"]], next: undefined };
  const pass = new Pass(withVoters(["a"]), NOT_COMPARED, "a");
  pass.add(check);
  pass.outvote(check, check, latest);
  expect(pass.verdict(true).outvoted).toEqual(outvoted);
});
