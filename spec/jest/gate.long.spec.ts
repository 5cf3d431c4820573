import { spawnSync, type SpawnSyncReturns } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { describeWith } from "../support/programs.js";

const FILES = {
  warns: 'test("warns", () => process.emitWarning("on purpose"));',
  leaks: 'test("leaks", async () => void (await require("node:fs/promises").open(__filename)));',
  waits: 'test("waits for ever", () => new Promise(() => {}), 500);',
  // The child has Jest's stderr, so the run ends only if the child does.
  loops: `require("node:child_process").spawn(process.execPath, ["-e", "setInterval(Date, 1000)"], { stdio: "inherit" });
    test.concurrent("loops", async () => { await new Promise(setImmediate); for (;;); }, 500);
    test.concurrent("ends meanwhile", async () => {});`,
  lingers: 'test("lingers", () => void require("node:net").createServer().listen(0, "127.0.0.1"));',
  prepares: 'beforeAll(async () => { for (;;) await null; }, 500); test("is never reached", () => {});',
  passes: 'test("passes", () => {});',
  skips: `test("passes", () => {});
    require("../../spec/support/skipping.js").needing("a tool", false, test)("skips", () => {});`,
};

describe("a run of the tests", () => {
  let directory: string;
  beforeAll(() => {
    mkdirSync(".build", { recursive: true });
    directory = mkdtempSync(resolve(".build/gate-"));
    for (const [name, text] of Object.entries(FILES)) writeFileSync(join(directory, `${name}.spec.ts`), text);
  });
  afterAll(() => rmSync(directory, { recursive: true }));

  const runNode = (...args: string[]): SpawnSyncReturns<string> =>
    spawnSync(process.execPath, args, { encoding: "utf8" });
  const runJest = (...args: string[]): SpawnSyncReturns<string> =>
    runNode("node_modules/jest/bin/jest.js", ...args, "--globalSetup=", "--roots", directory);

  it("fails a file that prints a warning, and one that leaves a file handle open", () => {
    const { stderr } = runJest("warns.spec", "leaks.spec");
    expect(stderr).toContain('the test "warns" has printed "Warning: on purpose"');
    expect(stderr).toMatch(/the test "leaks" has left .*leaks.spec.ts open/);
    expect(stderr).toContain("2 failed");
  });

  describeWith("pgrep", "with tests that hang", () => {
    it("names them, even if they block their thread, and runs the other files", () => {
      const files = ["waits.spec", "loops.spec", "prepares.spec", "passes.spec"];
      const { status, stderr } = runJest(...files, "--maxWorkers=2");
      expect(stderr).toContain("waits for ever");
      expect(stderr).toMatch(/The test "loops" in .*loops.spec.ts has not ended within 0.5 s/);
      expect(stderr).toMatch(/A hook beforeAll in .*prepares.spec.ts has not ended within 0.5 s/);
      expect(stderr).toContain("Test Suites: 3 failed, 1 passed");
      expect(status).toBe(1);
    });
  });

  it("ends and fails if a test leaves a server listening", () => {
    expect(runJest("lingers.spec", "--workerGracefulExitTimeout=100")).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/left one of these open: .*TCPServer/),
    });
  });

  it("names the other tiers in the last line of npm test", () => {
    const { stderr } = spawnSync("npm test -- spec/core/queue.spec", { encoding: "utf8", shell: true });
    expect(stderr).toMatch(/`.ci\/run`.*`.ci\/run all`.*\n$/);
  });

  it("passes with a skipped test and says what it needs, but not in CI", () => {
    const report = join(directory, "tests.json");
    expect(runJest("skips.spec", "--json", `--outputFile=${report}`)).toMatchObject({
      status: 0,
      stderr: expect.stringContaining("Skipped: 1 test needs a tool."),
    });
    expect(runNode(".ci/summary.mjs", report)).toMatchObject({
      status: 1,
      stdout: expect.stringContaining("1 passed, 0 failed, 1 skipped"),
    });
  });
});
