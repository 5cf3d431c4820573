import { PipeAdmission } from "../../lib/store/coordination/pipes/pipe-admission.js";
import { simulate } from "../system/simulation/simulate.js";
import { PIPE_WARNINGS } from "../system/simulation/pipes/pipes.js";
import { KeptSeeds } from "../support/kept-seeds.js";
import { catchWarnings } from "../support/warnings.js";

const seeds = new KeptSeeds();

/** Resolves with the first seed in which a full pipe has refused a call. */
async function search(): Promise<number | null> {
  using _warnings = catchWarnings(PIPE_WARNINGS);
  for (const seed of seeds.upTo(40)) {
    seeds.keep(seed);
    const { counts } = await simulate({ seed, plan: { workload: "store", hasPipes: true } });
    if ((counts.checked["refusal by a full pipe"] ?? 0) > 0) return seed;
  }
  return null;
}

describe("a simulated pipe with a dead receiver", () => {
  afterEach(() => jest.restoreAllMocks());

  it("refuses writes, and loses none", async () => {
    expect(await search()).not.toBeNull();
  });

  it("is caught if it refuses nothing", async () => {
    jest.spyOn(PipeAdmission.prototype, "refusalOfCall").mockReturnValue(null);
    await expect(search()).rejects.toMatchObject({
      cause: { name: "InvariantViolation", property: "only dropOldest drops transitions" },
    });
  });
});
