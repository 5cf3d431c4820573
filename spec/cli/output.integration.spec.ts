import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findFree } from "../../lib/cli/cluster.js";
import { ask } from "../support/http-request.js";
import { long, longButFirst } from "../support/long.js";
import { describeOnPosix } from "../support/platform.js";
import { RunningCommand, RxraftCommand } from "../support/rxraft-command.js";

const VALUE = "v".repeat(100_000);

describeOnPosix("the standard output of rxraft", () => {
  let rxraft: RxraftCommand;
  let directory: string;
  let url: string;
  let member: RunningCommand;
  const children: ChildProcess[] = [];
  const file = (name: string): string => join(directory, name);
  const serve = async (data: string, http: string): Promise<string> =>
    `serve --id a --peers a=127.0.0.1:${(await findFree(1))[0]} --http ${http} --data ${file(data)} --trust-loopback`;

  /** `setup` redirects the output. A limit on the size of files stands for a full disk. */
  function run(setup: string, command: string): RunningCommand {
    const args = ["-c", `${setup}; exec "$@"`, "sh", process.execPath, rxraft.script, ...command.split(" ")];
    const child = spawn("sh", args, { cwd: directory, stdio: ["ignore", "pipe", "pipe"] });
    children.push(child);
    return new RunningCommand(child);
  }

  beforeAll(async () => {
    rxraft = new RxraftCommand();
    directory = mkdtempSync(join(tmpdir(), "rxraft-"));
    member = rxraft.run(...(await serve("data", ":0")).split(" "));
    [, url = ""] = await member.printed(/"http":"(http:.*?)"/);
    await member.printed(/LeadershipEstablished/);
    expect(await ask(`${url}/kv/k`, { method: "PUT", body: VALUE })).toMatch(/^201 /);
  });
  afterAll(async () => {
    for (const child of children) child.kill("SIGKILL");
    rxraft.dispose();
    await member.ended;
    rmSync(directory, { recursive: true });
  });

  it("fails the command if a file takes only a part of it, but not if the file has room", async () => {
    const cut = run("ulimit -f 1; exec > cut", `get k --endpoint ${url}`);
    const whole = run("exec > whole", `get k --endpoint ${url}`);
    expect([await cut.ended, cut.output]).toEqual([1, expect.stringMatching(/the output is incomplete \(EFBIG/)]);
    expect(statSync(file("cut")).size).toBeGreaterThan(0);
    expect([await whole.ended, readFileSync(file("whole"), "utf8")]).toEqual([0, VALUE]);
  });

  longButFirst(it.each)(["status --watch", "events --since start", "watch", "status", "backup -", "get --help"])(
    "ends `%s` with 1 if it takes nothing",
    async (command) => {
      const running = run("ulimit -f 0; exec > full", `${command} --endpoint ${url}`);
      expect([await running.ended, running.output]).toEqual([1, expect.stringContaining("output is incomplete")]);
    },
  );

  longButFirst(it.each)(["watch", "get k"])("may be a pipe that closes during `%s`", async (command) => {
    const running = rxraft.run(...command.split(" "), "--endpoint", url);
    running.child.stdout?.destroy();
    expect([await running.ended, running.output]).toEqual([0, ""]);
  });

  long(it)("doesn't stop a member, whose exit code shows that log lines are lost", async () => {
    const [port] = await findFree(1);
    const running = run(": > log; exec 1< log", await serve("other", `127.0.0.1:${port}`));
    expect(await rxraft.run("put", "k", "v", "--endpoint", `127.0.0.1:${port}`).ended).toBe(0);
    running.child.kill("SIGTERM");
    expect([await running.ended, running.output]).toEqual([1, expect.stringContaining("output is incomplete")]);
  });
});
