import { simulate, type SimulationOptions } from "../../lib/testing/index.js";
import { adding } from "./adder.js";

it.each([
  ["seed", { seed: undefined }],
  ["nodes", { nodes: 0 }],
  ["turns", { turns: NaN }],
  ["machine", { machine: undefined }],
  ["plan.workload", { plan: { workload: "store" } }],
  ["skip", { skip: ["crahs"] }],
  ["plan.fault", { plan: { fault: [] } }],
  ["plan.faults", { plan: { faults: ["crahs"] } }],
  ["plan.operations", { plan: { operations: ["crash"] } }],
  ["plan.schedule.fault", { plan: { schedule: [{ fault: "crahs" }] } }],
  ["plan.schedule.everyMs", { plan: { schedule: [{ fault: "crash", everyMs: [0, 0] }] } }],
])("simulate refuses a wrong %s with a ConfigError", async (option, wrong: object) => {
  const options: SimulationOptions = { seed: 1, machine: adding, ...wrong };
  await expect(simulate(options)).rejects.toMatchObject({ code: "RAFT_CONFIG", problems: [{ option }] });
});
