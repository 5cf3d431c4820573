import { type ChildProcess, spawn } from "node:child_process";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { RunningCommand } from "../../support/rxraft-command.js";
import { SEED } from "../../support/seed.js";
import { transpile, type Transpiled } from "../../support/transpile.js";
import type { ChaosReport } from "./report.js";

/** Long enough for the slowest machine. The tests assert no durations. */
const BOUND_MS = 400_000;

const VERIFIED_OF_SQLITE = [
  /^SQLite: all nodes have the same [\d,]+ rows, and each of [1-9][\d,]* acknowledged ones once$/,
  /^SQLite: [1-9][\d,]* queries and all transactions are linearizable$/,
  /^SQLite: the pipe delivered exactly these rows in order/,
].map((pattern) => expect.stringMatching(pattern) as string);

describe("npm run chaos", () => {
  let built: Transpiled;
  let data: string;
  const running = new Set<ChildProcess>();

  beforeAll(() => (built = transpile(["spec/system/chaos/main.ts", "spec/system/chaos/node.ts"])));
  afterAll(() => built.dispose());
  beforeEach(() => (data = mkdtempSync(join(tmpdir(), "rxraft-chaos-"))));
  afterEach(() => {
    for (const child of running) child.kill("SIGTERM");
    running.clear();
    rmSync(data, { recursive: true, force: true });
  });

  function run(...args: string[]): { readonly process: RunningCommand; report(): ChaosReport } {
    const flags = ["--seed", String(SEED), "--data", data, "--json", ...args];
    const child = spawn(process.execPath, [built.file("spec/system/chaos/main.ts"), ...flags], {
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, NO_COLOR: "1" },
    });
    running.add(child);
    let json = "";
    child.stdout.setEncoding("utf8").on("data", (text: string) => (json += text));
    return { process: new RunningCommand(child), report: () => JSON.parse(json) as ChaosReport };
  }

  /** Expects that each kind of fault was either injected once or skipped once. */
  function expectAll(report: ChaosReport, faults: string): void {
    const kinds = [...Object.entries(report.faults), ...Object.entries(report.skipped)];
    expect(Object.fromEntries(kinds)).toEqual(Object.fromEntries(faults.split(",").map((kind) => [kind, 1])));
  }

  it.each([
    [3, 3, "kill-leader,stop,pause,isolate,corrupt,block,corrupt-log,disk-full"],
    [5, 0, "kill-all,kill,split,one-way,hold,reset,corrupt-snapshot,truncate-log"],
  ])(
    "with %i nodes and %i remote stores: loses no acknowledged write, has a linearizable history, and has events without a gap whose fold equals the metrics",
    async (nodes, remotes, faults) => {
      const chaos = run("--nodes", String(nodes), "--remotes", String(remotes), "--rounds", "1", "--faults", faults);
      const code = await chaos.process.ended;
      const output = chaos.process.output; // has the seed, so that a failure can be repeated
      expect({ code, output: code === 0 ? "" : output }).toEqual({ code: 0, output: "" });
      const report = chaos.report();
      expectAll(report, faults);
      expect(report.problems).toEqual([]);
      expect(report.verified).toEqual([
        expect.stringMatching(/^the same [\d,]+ keys on all nodes$/),
        expect.stringMatching(/^each of [\d,]+ acknowledged entries is on each node/),
        "the metrics of each node are the fold of its events",
        expect.stringMatching(/^each of [\d,]+ dispatches took effect once and got its own result$/),
        expect.stringMatching(/^each of [\d,]+ timers fired once, and none early$/),
        expect.stringMatching(/^[\d,]+ fencing tokens never went back, and none of [\d,]+ finished slots/),
        ...(remotes === 0
          ? []
          : [
              expect.stringMatching(/^[\d,]+ grants of 3 locks never overlapped/) as string,
              expect.stringMatching(/^[\d,]+ queries and all draws are linearizable; [1-9]/) as string,
            ]),
        ...VERIFIED_OF_SQLITE,
        "no member has reported a difference, and the last states are equal",
        expect.stringMatching(/^[\d,]+ calls on [\d,]+ keys are linearizable$/),
      ]);
      expect(report.events.gaps).toBe(0);
      expect(Math.min(report.equalVerdicts.keys, report.equalVerdicts.store)).toBeGreaterThan(1);
      for (const operation of [
        "get",
        "put",
        "cas",
        "delete",
        "entry",
        "session-put",
        "session-cas",
        "session-delete",
      ]) {
        expect([operation, (report.load.byOperation[`${operation} answered`] ?? 0) > 0]).toEqual([operation, true]);
      }
      expect(report.failovers?.count ?? 0).toBeGreaterThan(0);
      expect(livingPids(output)).toEqual([]);
      expect(readdirSync(data)).toEqual([]);
    },
    BOUND_MS,
  );

  it(
    "keeps the rows and the pipe of SQLite when all members are killed, and when one is replaced",
    async () => {
      const chaos = run("--remotes", "0", "--rate", "20", "--rounds", "1", "--faults", "kill-all,replace");
      const code = await chaos.process.ended;
      const { problems, faults, verified } = chaos.report();
      expect({ code, problems, faults }).toEqual({ code: 0, problems: [], faults: { "kill-all": 1, replace: 1 } });
      expect(verified).toEqual(expect.arrayContaining(VERIFIED_OF_SQLITE));
    },
    BOUND_MS,
  );

  it(
    "survives a burst and a kill under its default load",
    async () => {
      const chaos = run("--rounds", "1", "--faults", "kill,burst");
      const code = await chaos.process.ended;
      const { problems, faults, capacity, load } = chaos.report();
      expect({ code, problems, faults }).toEqual({ code: 0, problems: [], faults: { kill: 1, burst: 1 } });
      expect(load.callsPerSecond).toBeLessThan(capacity.keys / 2);
    },
    BOUND_MS,
  );

  it(
    "repairs its faults after an interrupt, checks the results, reports them and leaves no process",
    async () => {
      const chaos = run("--minutes", "60", "--remotes", "0", "--faults", "pause");
      await chaos.process.printed(/1 {2}pause: /);
      chaos.process.child.kill("SIGINT");
      expect(await chaos.process.ended).toBe(0);
      expect(chaos.report()).toMatchObject({
        isInterrupted: true,
        problems: [],
        faults: { pause: expect.any(Number) as number },
      });
      expect(livingPids(chaos.process.output)).toEqual([]);
    },
    BOUND_MS,
  );

  it(
    "leaves no process when it is killed, not even a process that SIGSTOP has paused",
    async () => {
      const chaos = run("--minutes", "60", "--remotes", "1", "--faults", "pause");
      const [, node, remote] = await chaos.process.printed(/pids (\d+)[^]*pids (\d+);/);
      for (const pid of [node, remote]) process.kill(Number(pid), "SIGSTOP");
      chaos.process.child.kill("SIGKILL");
      await chaos.process.ended;
      while (livingPids(chaos.process.output).length > 0) await new Promise((resolve) => setTimeout(resolve, 20));
      expect(livingPids(chaos.process.output)).toEqual([]);
    },
    BOUND_MS,
  );
});

/** The processes named in the output that still run. */
function livingPids(output: string): number[] {
  const pids = [...output.matchAll(/pids ([\d, ]+);/g)].flatMap(([, list]) => (list ?? "").split(",").map(Number));
  expect(pids.length).toBeGreaterThan(2);
  return pids.filter(isAlive);
}

/** An ended process remains as a zombie if no parent waits for it, as in a container without an init process. */
function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return !existsSync(`/proc/${pid}/stat`) || !readFileSync(`/proc/${pid}/stat`, "utf8").includes(") Z ");
  } catch {
    return false;
  }
}
