import { FAULT_NAMES } from "../../../lib/testing/simulation/faults.js";
import { OPERATION_NAMES } from "../../../lib/testing/simulation/operators.js";
import { emptyCounts } from "../../../lib/testing/simulation/transcript.js";
import { commandFor, parseFlags } from "./options.js";
import { coverageOf } from "./report.js";

describe("the command that replays a failure", () => {
  test.each([
    [{ faults: null, skip: [] }, "npm run simulate -- --seeds 1 --seed 7 --turns 30 --nodes 3 --shrink 0"],
    [
      { faults: ["crash", "power cut"] as const, skip: ["add", "f3-9", "c1"] },
      'npm run simulate -- --seeds 1 --seed 7 --turns 30 --nodes 3 --faults "crash,power cut" --skip "add,f3-9,c1" --shrink 0',
    ],
    [
      { faults: [], skip: ["calls"] },
      'npm run simulate -- --seeds 1 --seed 7 --turns 30 --nodes 3 --faults "none" --skip "calls" --shrink 0',
    ],
  ])("has every relevant flag, and can be parsed again: %j", (circumstances, command) => {
    const flags = { seed: 7, turns: 30, nodes: 3, ...circumstances };
    expect(commandFor(flags)).toBe(command);
    const args = [...command.replace("npm run simulate -- ", "").matchAll(/"([^"]*)"|(\S+)/g)].map(
      ([, quoted, plain]) => quoted ?? plain ?? "",
    );
    expect(parseFlags(args)).toMatchObject({ seeds: 1, shrinkRuns: 0, ...flags });
  });

  test("is refused with a reason when it has an unknown fault or operation", () => {
    expect(() => parseFlags(["--faults", "crahs"])).toThrow(
      '--faults: "crahs" is not a fault; the faults are partition, ',
    );
    expect(() => parseFlags(["--skip", "f1,crahs"])).toThrow(/--skip: .*skip is "crahs"; allowed: a fault/s);
  });
});

test("the coverage names every fault, operation and event that did not occur", () => {
  const counts = emptyCounts();
  for (const name of FAULT_NAMES) if (name !== "crash") counts.faults[name] = 1;
  for (const name of OPERATION_NAMES) counts.operations[name] = 1;
  const { unmet } = coverageOf(counts);
  expect(unmet.filter(({ withinSeeds }) => withinSeeds > 300).map(({ name }) => name)).toEqual([
    "LearnerHeldBack",
    "MigrationFailed",
  ]);
  const missing = unmet.map(({ words }) => words);
  expect(missing).toEqual(expect.arrayContaining(['the fault "crash"', "RoleChanged", "SessionExpired"]));
  expect(missing).not.toContain('the fault "pause"');
});
