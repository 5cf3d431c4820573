import { ChildProcess } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import { findFree, NodeProcess, planJoiner } from "../../lib/cli/cluster.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { RxraftCommand } from "../support/rxraft-command.js";

describe("where every signal kills a process at once, as on Windows, a node of rxraft cluster stops in order", () => {
  const command = new RxraftCommand();
  const dataDir = temporaryDirectory();
  beforeAll(() => {
    const { kill } = ChildProcess.prototype;
    jest.spyOn(ChildProcess.prototype, "kill").mockImplementation(function (this: ChildProcess) {
      return kill.call(this, "SIGKILL");
    });
  });
  afterAll(() => {
    jest.restoreAllMocks();
    command.dispose();
    rmSync(dataDir, { recursive: true });
  });

  it.each(["running", "starting"])("while it is %s", async (state) => {
    const [raftPort = 0] = await findFree(1);
    const plan = planJoiner({ dataDir, clusterId: "test" }, state, raftPort, 0);
    const node = new NodeProcess(plan, command.script);
    if (state === "running") await node.ready();
    expect(await node.stop(600_000)).toEqual({ code: 0, signal: null, wasKilled: false });
    expect(readFileSync(plan.logFile, "utf8")).toContain('"message":"stopped"');
  });
});
