import { readModule, runTlc, type TlcResult } from "./tlc.js";

/** The constants of `EventRaftCheck.tla` for each search. `MaxChanges` counts configuration entries. */
export const MODELS = {
  founding: { From: "empty", MaxTerm: 2, MaxLog: 2, MaxChanges: 0, MaxLostDisks: 1 },
  "lost disk": { From: "commit", MaxTerm: 3, MaxLog: 2, MaxChanges: 0, MaxLostDisks: 1 },
  "figure 8": { From: "figure 8", MaxTerm: 5, MaxLog: 2, MaxChanges: 0, MaxLostDisks: 0 },
  "joint configuration": { From: "election", MaxTerm: 3, MaxLog: 3, MaxChanges: 1, MaxLostDisks: 0 },
  membership: { From: "commit", MaxTerm: 3, MaxLog: 4, MaxChanges: 2, MaxLostDisks: 0 },
  "membership and lost disk": { From: "commit", MaxTerm: 3, MaxLog: 4, MaxChanges: 2, MaxLostDisks: 1 },
} as const;

export type Model = (typeof MODELS)[keyof typeof MODELS];

/** Mistakes to plant in `EventRaft.tla`. Each one loses a committed entry, which shows that the search can fail. */
export const MISTAKES = [
  { name: "commits entries of old terms by counting", model: "figure 8", rule: "log[i][k] = term[i]", wrong: "TRUE" },
  { name: "ignores incarnations", model: "lost disk", rule: "<<i, incarnation[i]>>", wrong: "<<i, 1>>" },
  {
    name: "changes the voters in one step",
    model: "joint configuration",
    rule: "MayFollow(InForce(log[i]), next)",
    wrong: "TRUE",
  },
] as const;

/** True if TLC finds the lost entry. @throws {Error} if the specification no longer has the rule. */
export function findsMistake({ model, rule, wrong }: (typeof MISTAKES)[number]): boolean {
  const correct = readModule("EventRaft");
  if (!correct.includes(rule)) throw new Error(`EventRaft.tla lacks the text ${rule}; update MISTAKES in model.ts`);
  return checkModel(MODELS[model], { specification: correct.replace(rule, wrong) }).violated === "LeaderCompleteness";
}

interface ModelOptions {
  /** Ends the search after this time. Default: no limit. */
  readonly seconds?: number;
  /** Default: the text of `EventRaft.tla`. */
  readonly specification?: string;
}

/** Searches breadth first for a behaviour of the specification that breaks a property of Raft. */
export function checkModel(
  model: Model,
  { seconds, specification = readModule("EventRaft") }: ModelOptions,
): TlcResult {
  return runTlc(
    "EventRaftCheck",
    { EventRaft: specification },
    [
      "INIT Start",
      "NEXT Next",
      "INVARIANTS OneVote ElectionSafety LogMatching LeaderCompleteness StateMachineSafety",
      'CONSTANTS Ids <- ThreeIds Nobody = ""',
      ...Object.entries(model).map(([name, value]) => `${name} = ${JSON.stringify(value)}`),
    ],
    seconds === undefined ? [] : [`-Dtlc2.TLC.stopAfter=${seconds}`],
  );
}
