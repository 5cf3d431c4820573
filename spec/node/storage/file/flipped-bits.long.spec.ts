import { rmSync } from "node:fs";
import { Child } from "../../../support/child.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { SEED } from "../../../support/seed.js";
import { transpile } from "../../../support/transpile.js";

const FLIP_BITS = "spec/node/storage/children/flip-bits.ts";
/** `RXRAFT_STORAGE_ROUNDS=20` runs the test with 20 seeds. */
const ROUNDS = Number(process.env["RXRAFT_STORAGE_ROUNDS"] ?? 1);
const TRIES = 150;

describe("one flipped bit", () => {
  it("in any file has no effect or causes an error with a reason, but never wrong data or a crash", async () => {
    const scripts = transpile([FLIP_BITS]);
    try {
      for (let round = 0; round < ROUNDS; round++) await expectDetected(scripts.file(FLIP_BITS), SEED + round);
    } finally {
      scripts.dispose();
    }
  });
});

async function expectDetected(script: string, seed: number): Promise<void> {
  const directory = temporaryDirectory();
  try {
    // Runs in a separate process, so that the test notices a crash.
    const { code, signal, lines, stderr } = await Child.node(script, directory, String(seed), String(TRIES)).ended;
    const end = { seed, code, signal, last: lines.at(-1), stderr: code === 0 ? "" : stderr };
    expect(end).toMatchObject({ code: 0, signal: null });
    expect(lines).toHaveLength(TRIES);
    const refused = lines.filter((line) => line.includes(": refused: ")).length;
    process.stdout.write(`flipped bits, seed ${seed}: ${refused} of ${TRIES} refused, the others harmless\n`);
    expect(refused).toBeGreaterThan(TRIES / 10);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
