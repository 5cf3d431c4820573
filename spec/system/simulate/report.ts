import type { EventType } from "../../../lib/core/events.js";
import { EVENT_TYPES } from "../../../lib/events/text.js";
import { FAULT_NAMES } from "../../../lib/testing/simulation/faults.js";
import { OPERATION_NAMES } from "../../../lib/testing/simulation/operators.js";
import type { CountFamily, SimulationCounts } from "../../../lib/testing/simulation/transcript.js";
import { countsText } from "../simulation/counts.js";
import { missingIn, type Situation, SITUATIONS } from "../../sqlite/simulation/situations.js";
import type { Tally } from "./main.js";
import { commandFor, type SimulateFlags } from "./options.js";
import type { SimulationFailure } from "./worker.js";

/** The report shows only the last lines of a longer transcript. */
const MAX_TRANSCRIPT_LINES = 400;

/** True if no run failed, and the runs had every fault, operation, event and situation that this many seeds should have. */
export function hasPassed(flags: SimulateFlags, tally: Tally): boolean {
  return (
    tally.failures.length === 0 &&
    overdue(flags, tally, coverageOf(tally.counts)).length === 0 &&
    overdueSituations(tally).length === 0
  );
}

/** The report: counts, failures with the commands that replay them, and the result. */
export function reportLines(flags: SimulateFlags, tally: Tally, seconds: number): string[] {
  const { runs, sqliteRuns, failures } = tally;
  return [
    ...(runs > sqliteRuns ? nodeLines(flags, tally) : []),
    ...(sqliteRuns > 0 ? sqliteLines(tally) : []),
    `${runs} runs (seeds ${flags.seed} to ${flags.seed + runs - 1}) in ${seconds.toFixed(1)} s`,
    ...failures.flatMap(failureLines),
    failures.length === 0 ? "every invariant held" : `\n${failures.length} of ${runs} runs failed`,
  ];
}

function nodeLines(flags: SimulateFlags, tally: Tally): string[] {
  const { runs, sqliteRuns, turns, committed, virtualMs, counts } = tally;
  const coverage = coverageOf(counts);
  return [
    countsText(withZeros(counts, coverage)),
    "",
    `${runs - sqliteRuns} runs of nodes, ${turns.toLocaleString("en")} turns, ${committed.toLocaleString("en")} entries committed, ${(virtualMs / 1000).toLocaleString("en", { maximumFractionDigits: 0 })} virtual seconds`,
    ...coverageLines(flags, tally, coverage),
    "",
  ];
}

function sqliteLines(tally: Tally): string[] {
  const { sqliteRuns, situations } = tally;
  const width = Math.max(...SITUATIONS.map(({ length }) => length));
  const late = overdueSituations(tally);
  return [
    "situations with SQLite",
    ...SITUATIONS.map((name) => `  ${name.padEnd(width)} ${situations[name].toLocaleString("en").padStart(14)}`),
    "",
    `${sqliteRuns} runs with SQLite, ${SITUATIONS.length - missingIn(situations).length} of ${SITUATIONS.length} situations occurred`,
    ...(late.length > 0 ? [`\nFAILED: did not occur in ${sqliteRuns} runs: ${late.join(", ")}`] : []),
    "",
  ];
}

function overdueSituations({ sqliteRuns, situations, failures }: Tally): Situation[] {
  return sqliteRuns >= MIN_SEEDS_FOR_COVERAGE && failures.length === 0 ? missingIn(situations) : [];
}

/** The first line of a failure's message: the seed and the broken invariant. */
export function headOf(failure: SimulationFailure | undefined): string {
  return failure?.message.split("\n", 1)[0] ?? "";
}

function failureLines({ message, story, smallest }: SimulationFailure): string[] {
  const told = story.length === 0 ? [] : ["", "the transcript:", ...story.slice(-MAX_TRANSCRIPT_LINES)];
  return ["", `FAILED ${message}`, ...told, "", `replay it: ${commandFor(smallest)}`];
}

function coverageLines(flags: SimulateFlags, tally: Tally, { unmet, known }: Coverage): string[] {
  const lines = [`${known - unmet.length} of ${known} kinds of faults, operations and events occurred`];
  const late = overdue(flags, tally, { unmet });
  const others = unmet.filter((each) => !late.includes(each));
  for (const seeds of new Set(others.map(({ withinSeeds }) => withinSeeds))) {
    const names = others.filter(({ withinSeeds }) => withinSeeds === seeds).map(({ words }) => words);
    lines.push(
      `did not occur (from ${seeds.toLocaleString("en")} runs of nodes on, this is a failure): ${names.join(", ")}`,
    );
  }
  if (late.length > 0)
    lines.push(
      `\nFAILED: did not occur in ${tally.runs - tally.sqliteRuns} runs: ${late.map(({ words }) => words).join(", ")}`,
    );
  return lines;
}

/**
 * Returns the faults, operations and events that should have occurred with this many seeds, but did not. Returns none
 * if a run failed, or if the flags make the runs shorter or smaller, choose the faults or leave something out.
 */
function overdue(
  { turns, nodes, faults, skip }: SimulateFlags,
  { runs, sqliteRuns, failures }: Tally,
  { unmet }: Pick<Coverage, "unmet">,
): Unmet[] {
  const isUsual = turns >= 2000 && nodes >= 5 && faults === null && skip.length === 0 && failures.length === 0;
  return isUsual ? unmet.filter(({ withinSeeds }) => runs - sqliteRuns >= withinSeeds) : [];
}

/** Adds a row with 0 for everything that never occurred. */
function withZeros(counts: SimulationCounts, { unmet }: Coverage): SimulationCounts {
  const copy = structuredClone(counts);
  for (const { family, name } of unmet) copy[family][name] = 0;
  return copy;
}

/** From this many seeds on, everything that is not rare should occur. */
export const MIN_SEEDS_FOR_COVERAGE = 300;

/** Rare events, with the number of seeds that should be enough. */
const RARE: Readonly<Partial<Record<EventType, number>>> = Object.freeze({
  LearnerHeldBack: 10_000, // occurred in 1 of 2,000 seeds: a learner must be slow while the other nodes are fast
  MigrationFailed: 10_000, // occurred 5 times in 300 seeds: a fault must hit a trial
});

/** Something that could occur, but did not. */
interface Unmet {
  readonly family: CountFamily;
  readonly name: string;
  readonly words: string;
  /** The number of seeds that should be enough. */
  readonly withinSeeds: number;
}

interface Coverage {
  /** The number of faults, operations and events that can occur. */
  readonly known: number;
  /** The faults, operations and events that did not occur. */
  readonly unmet: readonly Unmet[];
}

/** Compares the counts with everything that can occur in a simulation. */
export function coverageOf(counts: SimulationCounts): Coverage {
  const withinSeeds = MIN_SEEDS_FOR_COVERAGE;
  const all: readonly Unmet[] = [
    ...FAULT_NAMES.map((name) => ({
      family: "faults" as const,
      name,
      words: `the fault ${JSON.stringify(name)}`,
      withinSeeds,
    })),
    ...OPERATION_NAMES.map((name) => ({
      family: "operations" as const,
      name,
      words: `the operation ${JSON.stringify(name)}`,
      withinSeeds,
    })),
    // All simulated nodes have the same version of the state machine, so none stops applying. Scenario S99 covers that.
    // A simulated full disk fails its writes. spec/node/full-disk.integration.spec.ts covers a storage that waits for space.
    // Simulated disks rot only while their node is down, and have no size. spec/node/engine/snapshots/repairs.integration.spec.ts and
    // spec/node/disk-use.integration.spec.ts cover the rest.
    // `InitialIgnored` would be a false alarm, which fails the run. spec/store/reducer covers it. `TimersNotMigrated` needs SQLite.
    // Simulated states can be compared, have their times, and get no backup while in doubt. See spec/node/comparison.
    // Simulated clients have the rights that they need, and no schedule rests for a minute. spec/events covers both.
    // Only `plan.endsWithMistake` restores a node, or is sure to delay an election. spec/testing/mistakes.integration.spec.ts sets it.
    // No simulated node saves a backup to a file. spec/cli/backup.integration.spec.ts covers that.
    // The simulated programs give no cause for a process warning. spec/events/warnings.integration.spec.ts covers `WarningRaised`.
    // No simulated client has a `presence`. The table of disturbances covers `PresenceLost`.
    // No simulated node is traced. spec/ops/telemetry covers that.
    ...EVENT_TYPES.filter(
      (type) =>
        ![
          "ApplyingStopped",
          "BackupTaken",
          "CertificateExpiryChanged",
          "DataMigrated",
          "DataRepaired",
          "ElectionDelayed",
          "ExposureChanged",
          "HistoryConflictChanged",
          "InitialIgnored",
          "TimersNotMigrated",
          "StateNotCompared",
          "BackupInDoubt",
          "ActionLacksTime",
          "SqliteVersionsChanged",
          "ChangedOver",
          "TransactionDiverged",
          "WarningRaised",
          "PresenceLost",
          "RequestsDenied",
          "SlotsOverdue",
          "StorageFull",
          "StorageFreed",
          "StorageMeasured",
          "TracedProposalAnswered",
        ].includes(type),
    ).map((type) => ({
      family: "events" as const,
      name: type,
      words: type,
      withinSeeds: RARE[type] ?? withinSeeds,
    })),
  ];
  return {
    known: all.length,
    unmet: all.filter(({ family, name }) => counts[family][name] === undefined),
  };
}
