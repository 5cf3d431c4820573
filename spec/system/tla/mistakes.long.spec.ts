import { execFileSync } from "node:child_process";
import type { EventType, RaftEvent } from "../../../lib/core/events.js";
import { mutated } from "../mutants/find-failure.js";
import { type Mutant, MUTANTS } from "../mutants/mutants.js";
import { defined } from "../../support/defined.js";
import { transpile } from "../../support/transpile.js";
import { KeptSeeds } from "../../support/kept-seeds.js";
import { describeWithTlc } from "./describe-with-tlc.js";
import { checkTrace } from "./trace.js";

jest.setTimeout(900_000); // a test searches all seeds if its kept seed misses

const SCRIPT = "spec/system/tla/children/record-failure.ts";
const LAST_SEED = 100;
const seeds = new KeptSeeds();

/** Mutants that break a rule of the specification, and the kinds of event that can show the mistake first. */
const MISTAKES: readonly (readonly [string, readonly EventType[]])[] = [
  ["commits without a majority", ["CommitAdvanced"]],
  ["commits an entry of an old term by counting (figure 8)", ["CommitAdvanced"]],
  ["counts entries that are not durable on the leader", ["CommitAdvanced"]],
  ["needs only the new majority for a commit while the configuration is joint", ["CommitAdvanced"]],
  ["votes before the vote is on disk", ["VoteReceived"]],
  ["votes twice in a term", ["VoteGranted"]],
  ["votes for a candidate whose log is behind", ["VoteGranted"]],
  ["acknowledges entries that are not durable yet", ["ReplicationProgressed"]],
  [
    "accepts entries without comparing the entry before them",
    ["LatestLog", "LogTruncated", "CommitAdvanced", "ReplicationProgressed"],
  ],
];

/** Returns the first event that TLC refuses. To save time, TLC gets only runs in which the simulation fails. */
function firstRefusal(mutant: Mutant): RaftEvent | null {
  const scripts = transpile([SCRIPT]).variant(mutant.file, mutated(mutant));
  const plan = mutant.circumstances === undefined ? [] : [JSON.stringify(mutant.circumstances.plan)];
  try {
    for (let untried = seeds.upTo(LAST_SEED); ;) {
      const args = [scripts.file(SCRIPT), JSON.stringify(untried), ...plan];
      const output = execFileSync(process.execPath, args, { encoding: "utf8", maxBuffer: 2 ** 28 });
      const run = JSON.parse(output) as { readonly seed: number; readonly events: RaftEvent[] } | null;
      if (run === null) return null;
      const { refused } = checkTrace(run.events);
      if (refused !== null) {
        seeds.keep(run.seed);
        return refused;
      }
      untried = untried.slice(untried.indexOf(run.seed) + 1);
    }
  } finally {
    scripts.dispose();
  }
}

describeWithTlc("TLC", () => {
  test.each(MISTAKES)("refuses the events of a node that %s", (name, kinds) => {
    expect(kinds).toContain(firstRefusal(defined(MUTANTS.find((mutant) => mutant.name === name)))?.type);
  });
});
