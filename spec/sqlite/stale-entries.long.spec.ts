import { serialize } from "node:v8";
import { JudgedBatch } from "../../lib/store/sessions/judged-batch.js";
import type { Basis } from "../../lib/store/sessions/basis.js";
import { simulateDatabases } from "./simulation/simulate.js";

interface Judge {
  readonly table: { readonly head: string };
  isStale: (
    logged: { type: string; basis?: Basis; command: { kind: string; schema?: number } },
    index: number,
  ) => boolean;
}

describe("simulated SQLite members with different code", () => {
  afterEach(() => jest.restoreAllMocks());

  it("are not linearizable if stale calls take effect", async () => {
    const judge = JudgedBatch.prototype as unknown as Judge;
    const { isStale } = judge;
    const schemaAt = new Map<string | undefined, number | undefined>();
    jest.spyOn(judge, "isStale").mockImplementation(function (this: Judge, logged, index) {
      const { kind, schema } = logged.command;
      const isCall = kind === "effect" && logged.type === "command" && logged.basis?.after !== null;
      if (isCall) schemaAt.set(logged.basis?.head, schema);
      // The members themselves would notice a call that was tried on another schema, or whose SQL checks the balance.
      const isNoticed = schemaAt.get(this.table.head) !== schema || serialize(logged.command).includes("approvals");
      return isStale.call(this, logged, index) && (!isCall || isNoticed);
    });
    jest.spyOn(process, "emitWarning").mockReturnValue(); // of a timer that fires twice
    await expect(simulateDatabases(1, { hasPipes: false })).rejects.toHaveProperty(
      "cause",
      expect.objectContaining({ name: "InvariantViolation", property: "histories are linearizable" }),
    );
  });
});
