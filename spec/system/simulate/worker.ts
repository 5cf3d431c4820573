import { inspect } from "node:util";
import { parentPort } from "node:worker_threads";
import { InvariantViolation } from "../../../lib/testing/invariants.js";
import { SimulationError, type SimulationResult } from "../../../lib/testing/simulate.js";
import type { FaultName } from "../../../lib/testing/simulation/faults.js";
import { shrink } from "../simulation/simulate.js";
import { simulate } from "../simulation/simulate.js";
import { PIPE_WARNINGS } from "../simulation/pipes/pipes.js";
import { workloadPlanOf } from "../simulation/plan.js";
import { DatabaseRunError, simulateDatabases } from "../../sqlite/simulation/simulate.js";
import type { SituationCounts } from "../../sqlite/simulation/situations.js";
import { catchWarnings } from "../../support/warnings.js";
import { simulateLife } from "../life/simulation/simulate.js";
import { SEEDS_PER_LIFE, type SimulationName } from "./options.js";
import { withPatches } from "./patches.js";

/** The options of one simulation. */
export interface SimulationTask {
  readonly simulation: SimulationName;
  readonly seed: number;
  readonly turns: number;
  readonly nodes: number;
  /** The faults that may occur; null to let the seed decide. */
  readonly faults: readonly FaultName[] | null;
  /** Faults, operations and calls to leave out. */
  readonly skip: readonly string[];
  /** How many runs may be used to reduce a failure to fewer steps. */
  readonly shrinkRuns: number;
}

/** A failure, reduced to as few steps as possible. */
export interface SimulationFailure {
  readonly ok: false;
  readonly task: SimulationTask;
  /** The broken invariant, the turn, the command that repeats the failure, and the messages before the failure. */
  readonly message: string;
  /** The transcript of the whole run, without the messages between nodes. */
  readonly story: readonly string[];
  /** The smallest task that fails in the same way. */
  readonly smallest: SimulationTask;
}

type Success = { readonly ok: true; readonly stepsOfLife?: readonly string[] } & (
  { readonly result: SimulationResult } | { readonly situations: SituationCounts }
);

/** The worker's answer to a task. */
export type SimulationAnswer = Success | SimulationFailure;

/** Runs one simulation for each message from the main thread. */
parentPort?.on("message", (task: SimulationTask) => {
  void withPatches([catchWarnings(PIPE_WARNINGS)], () => answer(task)).then((message) =>
    parentPort?.postMessage(message),
  );
});

async function answer(task: SimulationTask): Promise<SimulationAnswer> {
  const outcome = await (task.simulation === "sqlite" ? runSqlite(task) : runNodes(task));
  return outcome.ok ? withLife(task, outcome) : outcome;
}

async function runSqlite(task: SimulationTask): Promise<SimulationAnswer> {
  Error.stackTraceLimit = 20;
  try {
    return { ok: true, situations: (await simulateDatabases(task.seed)).counts };
  } catch (error) {
    if (!(error instanceof DatabaseRunError)) throw error;
    const { cause, story } = error;
    const isOfCheck = cause instanceof InvariantViolation;
    const message = isOfCheck ? error.message : `${error.message}\n${inspect(cause)}`;
    return { ok: false, task, message, story, smallest: task };
  }
}

async function runNodes(task: SimulationTask): Promise<SimulationAnswer> {
  const { seed, turns, nodes, faults, skip, shrinkRuns } = task;
  const hasPipes = workloadPlanOf(seed).workload === "store" && seed % 2 === 1;
  const plan = { ...(faults !== null && { faults }), ...(hasPipes && { hasPipes }) };
  const options = { seed, turns, nodes, skip, ...(Object.keys(plan).length > 0 && { plan }) };
  try {
    // Clients get thousands of errors in a run, and their stack traces take 5 % of its time. So only a run that has
    // failed is repeated with stack traces.
    Error.stackTraceLimit = 0;
    const result = await simulate(options).catch(async (error: unknown) => {
      Error.stackTraceLimit = 20;
      await simulate(options);
      throw error;
    });
    return { ok: true, result };
  } catch (error) {
    if (!(error instanceof SimulationError))
      return {
        ok: false,
        task,
        message: error instanceof Error ? String(error.stack) : String(error),
        story: [],
        smallest: task,
      };
    const small = shrinkRuns === 0 ? null : await shrink(options, { maxRuns: shrinkRuns });
    const { message, transcript: story } = small?.error ?? error;
    const { nodes: fewest = nodes, turns: fewestTurns = turns, skip: all = skip } = small?.options ?? {};
    return { ok: false, task, message, story, smallest: { ...task, nodes: fewest, turns: fewestTurns, skip: all } };
  }
}

/** Some seeds also simulate the life of a service, unless the flags choose what happens. */
async function withLife(task: SimulationTask, success: Success): Promise<SimulationAnswer> {
  if (task.seed % SEEDS_PER_LIFE !== 0 || task.faults !== null || task.skip.length > 0) return success;
  const { steps, story, failure } = await simulateLife(task.seed);
  if (failure !== null) return { ok: false, task, message: failure, story, smallest: task };
  return { stepsOfLife: steps, ...success };
}
