import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { numbers } from "../../node/storage/children/random.js";
import { imageAt } from "../../node/storage/crashes/power-cut.js";
import { record, whyNoRecording, type Step } from "../../node/storage/crashes/recording.js";
import { OperationReport, checkAfterCrash } from "../../node/storage/crashes/verdict.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { SEED } from "../../support/seed.js";
import { transpile } from "../../support/transpile.js";
import { needing } from "../../support/skipping.js";
import "../../support/without-disk-threads.js";

const LIVE = "spec/node/storage/children/live-until-killed.ts";
/** `RXRAFT_STORAGE_ROUNDS=25` cuts the power 25 times as often. */
const ROUNDS = Number(process.env["RXRAFT_STORAGE_ROUNDS"] ?? 1);
const OPERATIONS = 40;
const CUTS = 100;

const problem = whyNoRecording();
const describeWithStrace = needing(`strace (${problem ?? ""})`, problem === null, describe);

describeWithStrace("power cuts", () => {
  it("S64 S47 power cuts lose no acknowledged operation and leave no operation half done, whichever unsynced writes they drop", async () => {
    const scripts = transpile([LIVE]);
    try {
      for (let round = 0; round < ROUNDS; round++) await cutPowerRepeatedly(scripts.file(LIVE), SEED + round);
    } finally {
      scripts.dispose();
    }
  });
});

async function cutPowerRepeatedly(script: string, seed: number): Promise<void> {
  const parent = temporaryDirectory();
  const random = numbers(seed);
  process.stdout.write(`power cuts, seed ${seed}\n`);
  try {
    const steps = record(script, join(parent, "recorded"), String(seed), String(OPERATIONS));
    const starts = steps.filter(({ type }) => type !== "said").map(({ start }) => start);
    for (let cut = 0; cut < CUTS; cut++) {
      // Each cut comes right after an operation has begun. The first 20 cuts test the creation of the directory.
      await cutAt(steps, starts[cut < 20 ? cut : random(starts.length)] ?? 0, random, join(parent, `cut-${cut}`)).catch(
        (error: unknown) => {
          throw new Error(`seed ${seed}, cut ${cut}: ${String(error)}`, { cause: error });
        },
      );
    }
    // Checks the test itself: power cuts must lose data if the syncs are removed from the recording.
    const unsynced = steps
      .filter(({ type }) => type !== "syncFile")
      .map((step) => (step.type === "write" ? { ...step, isSynced: false } : step));
    const outcomes = await Promise.allSettled(
      Array.from({ length: 12 }, (_, i) =>
        cutAt(unsynced, starts.at(-1 - i) ?? 0, random, join(parent, `unsynced-${i}`)),
      ),
    );
    expect(outcomes.map(({ status }) => status)).toContain("rejected");
  } finally {
    rmSync(parent, { recursive: true, force: true });
  }
}

async function cutAt(
  steps: readonly Step[],
  at: number,
  random: (bound: number) => number,
  path: string,
): Promise<void> {
  // The share of unsynced writes that survives, in percent.
  const share = [0, 100, 50, 95, 5][random(5)] ?? 0;
  mkdirSync(path);
  for (const [name, bytes] of imageAt(steps, at, () => random(100) < share)) writeFileSync(join(path, name), bytes);
  await checkAfterCrash(path, accountAt(steps, at).allowedContents).catch((error: unknown) => {
    throw new Error(`at line ${at}, ${share} % kept: ${String(error)}`, { cause: error });
  });
  rmSync(path, { recursive: true });
}

function accountAt(steps: readonly Step[], at: number): OperationReport {
  const account = new OperationReport();
  for (const step of steps) if (step.type === "said" && step.start <= at) account.add(step.line);
  return account;
}
