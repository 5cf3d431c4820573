import { SimulationError } from "../../lib/testing/simulate.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { compactSkip, Decisions } from "../../lib/testing/simulation/plan.js";
import { shrink } from "../system/simulation/simulate.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";

/** After a crash, the disks have lost the term and the vote that they had acknowledged. */
function forgetfulDisks(cluster: SimulatedCluster): void {
  for (const { disk } of cluster.servers) {
    const crash = disk.crash.bind(disk);
    disk.crash = (options) => {
      crash(options);
      disk.image.hardState = { term: 1, votedFor: null };
    };
  }
}

const FAILING: SimulationOptions = { seed: 1, tamper: forgetfulDisks };

describe("shrinking a failure", () => {
  test("keeps only the fault that causes it, uses fewer turns and nodes, and returns the course of the run", async () => {
    const {
      options,
      error,
      decisions,
      transcript: story,
      runs,
    } = (await shrink(FAILING)) ?? fail("the simulation did not fail");
    expect(error.message).toContain("term and vote on disk are never taken back (§5.2)");
    expect(decisions.length).toBeLessThanOrEqual(3);
    expect(options.nodes).toBeLessThan(5);
    expect(options.turns).toBeLessThan(500);
    expect(runs).toBeLessThanOrEqual(200);
    expect(story.length).toBeLessThan(80);
    expect(story.some((line) => / is leader in term \d+ \(electionWon\)/.test(line))).toBe(true);
    expect(story.at(-1)).toMatch(/ms {2}✗ term and vote on disk are never taken back \(§5\.2\): n\d: term \d+/);
  });

  test("returns options and a replay command that fail in the same way", async () => {
    const { options, error } = (await shrink(FAILING, { maxRuns: 30 })) ?? fail("the simulation did not fail");
    await expect(simulate(options)).rejects.toThrow(error.message);
    const words = /^replay: await simulate\(({ .* })\);$/m.exec(error.message)?.[1] ?? "";
    const spelled = JSON.parse(words.replaceAll(/(\w+): /g, '"$1": ')) as SimulationOptions;
    await expect(simulate({ ...spelled, tamper: forgetfulDisks })).rejects.toThrow(error.message);
  });

  test("stops after `maxRuns` runs", async () => {
    expect(await shrink(FAILING, { maxRuns: 5 })).toMatchObject({ runs: 5 });
  });

  test("returns null when the simulation does not fail", async () => {
    expect(await shrink({ seed: 1, turns: 100 })).toBeNull();
  });
});

describe("the option `skip`", () => {
  test("leaves out the given faults, operations and calls, and does not change the others", async () => {
    const taken = async (skip: readonly string[]): Promise<SimulatedCluster["decisions"]["taken"]> => {
      let cluster: SimulatedCluster | undefined;
      await simulate({
        seed: 4,
        turns: 600,
        // These faults don't delay the founding, which would shift all later ones: few faults strike before it.
        plan: {
          faults: ["fickle subscriber", "throwing reporter", "failing snapshot"],
          faultGapMs: [0, 50],
          operationGapMs: [5, 50],
          threadShare: 0,
        },
        skip,
        tamper: (tampered) => (cluster = tampered),
      });
      return cluster?.decisions.taken ?? [];
    };
    const [all, few] = [await taken([]), await taken(["calls", "roaming client", "f1-3", "o2"])];
    expect(all.slice(0, 5).length).toBe(5);
    const isLeft = ({ family, number }: (typeof all)[number]): boolean =>
      family !== "call" && !(family === "fault" && number <= 3) && !(family === "operation" && number === 2);
    const left = all.filter(isLeft);
    const common = Math.min(left.length, few.length);
    expect(common).toBeGreaterThan(5);
    const byNumber = (decisions: typeof all): Map<string, string> =>
      new Map(decisions.map(({ family, number, name }) => [`${family} ${number}`, name]));
    const names = byNumber(few);
    for (const [key, name] of byNumber(left)) if (names.has(key)) expect([key, names.get(key)]).toEqual([key, name]);
    expect(few.every(isLeft)).toBe(true);
  });

  test("is shortened to names and ranges of numbers", () => {
    expect(compactSkip(["f3", "f1", "f2", "crash", "c9", "o4-5", "o6", "f2", "f8"])).toEqual([
      "crash",
      "f1-3",
      "f8",
      "o4-6",
      "c9",
    ]);
    expect(compactSkip([])).toEqual([]);
  });

  test("can leave out the faults of time", () => {
    expect(new Decisions(1, compactSkip(["time fault"])).next("fault", "time fault")).toBeNull();
  });

  test("is refused when it has an unknown name", () => {
    expect(() => new Decisions(1, ["crahs"])).toThrow(
      'skip is "crahs"; allowed: a fault, an operation, calls, roaming client, store calls, client fault, time fault, or numbers such as f3, o7-12 or c5',
    );
  });

  test("is in the replay command of a failure", async () => {
    const error: unknown = await simulate({ ...FAILING, skip: ["c1-2", "bridge"] }).catch((reason: unknown) => reason);
    expect(error).toBeInstanceOf(SimulationError);
    expect((error as SimulationError).message).toContain(
      'replay: await simulate({ seed: 1, nodes: 5, turns: 2000, skip: ["c1-2","bridge"] });',
    );
  });
});

function fail(words: string): never {
  throw new Error(words);
}
