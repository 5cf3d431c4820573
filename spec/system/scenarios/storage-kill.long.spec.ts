import { rmSync } from "node:fs";
import { Child } from "../../support/child.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { SEED } from "../../support/seed.js";
import { transpile } from "../../support/transpile.js";
import { EMPTY } from "../../node/storage/crashes/history.js";
import { OperationReport, checkAfterCrash } from "../../node/storage/crashes/verdict.js";
import { numbers } from "../../node/storage/children/random.js";

const LIVE = "spec/node/storage/children/live-until-killed.ts";
/** `RXRAFT_STORAGE_ROUNDS=25` kills 25 times as many processes. */
const ROUNDS = Number(process.env["RXRAFT_STORAGE_ROUNDS"] ?? 1);
const KILLS = 15;

describe("kill -9", () => {
  it("S64 a process that is killed during any storage operation loses no acknowledged operation, and leaves no operation half done", async () => {
    const scripts = transpile([LIVE]);
    try {
      for (let round = 0; round < ROUNDS; round++) await killRepeatedly(scripts.file(LIVE), SEED + round);
    } finally {
      scripts.dispose();
    }
  });
});

/** Starts and kills one process after another on the same directory. */
async function killRepeatedly(script: string, seed: number): Promise<void> {
  const random = numbers(seed);
  const path = temporaryDirectory();
  let content = EMPTY;
  process.stdout.write(`kill -9, seed ${seed}\n`);
  try {
    for (let kill = 1; kill <= KILLS; kill++) {
      const child = Child.node(script, path, String(seed + kill));
      // The process prints its first line before it opens the storage, so some processes are killed during recovery.
      await child.printed(1 + random(random(2) === 0 ? 4 : 200));
      const { lines, stderr } = await child.kill();
      expect(stderr).toBe("");
      const account = new OperationReport(content);
      for (const line of lines) account.add(line);
      content = await checkAfterCrash(path, account.allowedContents);
    }
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
}
