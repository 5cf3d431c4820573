import { JournalTable } from "../../lib/sqlite/applying/pipe-journal-table.js";
import { KeptSeeds } from "../support/kept-seeds.js";
import { simulateDatabases } from "./simulation/simulate.js";

const seeds = new KeptSeeds();

describe("the pipes of simulated SQLite members", () => {
  afterEach(() => jest.restoreAllMocks());

  it("deliver each transition or announce its gap, through power cuts and wiped disks", async () => {
    const { counts } = await simulateDatabases(1, { hasPipes: true });
    const occurred = Object.entries(counts).flatMap(([name, times]) => (times > 0 ? name : []));
    const values = ["start", "dispatch", "timer", "migration", "overflow"].map((kind) => `${kind} in a pipe`);
    expect(occurred).toEqual(
      expect.arrayContaining(["power cut", "wiped disk", "database copied", "write in plain SQL", ...values]),
    );
  });

  it("are caught if a commit leaves out the journal's tail", async () => {
    const { write } = JournalTable.prototype;
    jest.spyOn(JournalTable.prototype, "write").mockImplementation(function (this: JournalTable, view) {
      write.call(this, view && { ...view, tail: new Uint8Array(0) });
    });
    const search = async (): Promise<void> => {
      for (const seed of seeds.upTo(10)) {
        seeds.keep(seed);
        await simulateDatabases(seed, { hasPipes: true });
      }
    };
    await expect(search()).rejects.toMatchObject({
      cause: { name: "InvariantViolation", property: "each transition is delivered or lies in an announced gap" },
    });
  });
});
