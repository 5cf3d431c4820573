/** a and b start from old copies of their directories, and elect a leader. Only then does the intact c return. */
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createRaftNode, MemoryNetwork, type RaftMetrics, type Storage, StorageError } from "../../../lib/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { recoverAddresses, recoverLostMajority } from "../../../lib/ops/recovery/index.js";
import { FileCluster } from "../../support/file-cluster.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import "../../support/without-disk-threads.js";

const ALL = ["a", "b", "c"];
const OF_C = "first 1 2 3";

let cluster: FileCluster;
let file: string;
afterEach(() => cluster.dispose());

const moveAside = (id: string): void => renameSync(cluster.directory(id), `${cluster.directory(id)}.aside`);
const isVoterOfThree = ({ role, membership: { committed } }: RaftMetrics): boolean =>
  role !== "learner" && committed.voters.length === 3 && committed.votersOutgoing.length === 0;

/** Resolves with the last error of c. @param prepare runs once c has started. */
async function meetAnotherPast(prepare = (): void => undefined): Promise<string | null> {
  cluster = await FileCluster.started();
  file = join(cluster.directory("c"), "another-past.txt");
  await cluster.write("first");
  await cluster.stop();
  for (const id of ["a", "b"]) cpSync(cluster.directory(id), `${cluster.directory(id)}.copy`, { recursive: true });
  await cluster.start(ALL);
  for (const word of ["1", "2", "3"]) await cluster.write(word);
  const { term } = cluster.node("c").metrics.value;
  await cluster.stop();

  for (const id of ["a", "b"]) {
    rmSync(cluster.directory(id), { recursive: true });
    renameSync(`${cluster.directory(id)}.copy`, cluster.directory(id));
  }
  await cluster.start(["a", "b"]);
  await cluster.write("other");
  while (cluster.node("a").metrics.value.term <= term)
    await cluster.onLeader((leader) => leader.transferLeadership(leader.id === "a" ? "b" : "a"));
  await cluster.start(["c"]);
  prepare();
  await cluster.until(({ runningState }) => runningState === "failed", ["c"]);
  return cluster.node("c").metrics.value.fatalError;
}

async function expectRefusal(): Promise<void> {
  const start = cluster.start(["c"]);
  await expect(start).rejects.toThrow(StorageError);
  await expect(start).rejects.toThrow(file);
  await expect(start).rejects.toThrow(
    /--lost-majority` on c,.*move the directory of c aside.*Deleting the file allows/,
  );
}

describe("a member that has met another past", () => {
  it("leaves a file with its error, refuses each start, and keeps its writes by a recovery", async () => {
    const error = await meetAnotherPast();
    const text = readFileSync(file, "utf8");
    expect(`turn: ${text.split("\n\n")[1]}`).toBe(`${error}.`);
    await cluster.stop();
    await expectRefusal();
    await recoverAddresses(cluster.directory("c"), cluster.peers);
    await expectRefusal();

    await recoverLostMajority(cluster.directory("c"));
    writeFileSync(file, text); // the recovery of an earlier release leaves the file in place
    for (const id of ["a", "b"]) moveAside(id);
    await cluster.start(ALL);
    await cluster.until(isVoterOfThree);
    expect(await cluster.write("last")).toEqual(ALL.map(() => `${OF_C} last`));
    expect(existsSync(file)).toBe(false);
    const oldData = readdirSync(cluster.directory("c")).find((name) => name.startsWith("before-recovery-")) ?? "";
    expect(readFileSync(join(cluster.directory("c"), oldData, "another-past.txt"), "utf8")).toBe(text);
  });

  long(it)("joins the others with an empty disk, even if the file was left on it, and restarts later", async () => {
    await meetAnotherPast();
    await cluster.stop(["c"]);
    for (const name of readdirSync(cluster.directory("c")))
      if (name !== "another-past.txt") rmSync(join(cluster.directory("c"), name), { recursive: true });
    await cluster.start(["c"]);
    await cluster.until(isVoterOfThree);
    await cluster.write("joined");
    await cluster.stop(["c"]);
    await cluster.start(["c"]);
    expect(await cluster.write("last")).toEqual(ALL.map(() => "first other joined last"));
  });

  long(it)("refuses to start with an empty file too, and starts with its writes once the file is deleted", async () => {
    await meetAnotherPast();
    await cluster.stop();
    writeFileSync(file, "");
    await expectRefusal();
    rmSync(file);
    await cluster.start(["c"]);
    const words = await cluster.node("c").read("", { consistency: "stale" });
    expect([...new Set(words)].join(" ")).toBe(OF_C);
  });

  long(it)("refuses to start through a wrapper that passes on only the public methods of its storage", async () => {
    await meetAnotherPast();
    await cluster.stop();
    const inner = new FileStorage({ path: cluster.directory("c") });
    const methods = ["open", "append", "read", "compact", "saveSnapshot", "readSnapshot", "close"] as const;
    const storage = Object.fromEntries(methods.map((name) => [name, inner[name].bind(inner)])) as unknown as Storage;
    const transport = new MemoryNetwork().transport();
    const start = createRaftNode({ id: "c", storage, transport, stateMachine: new ListMachine() }).start();
    await expect(start).rejects.toThrow(StorageError);
    await expect(start).rejects.toThrow(file);
  });

  long(it)("says so if it can't write the file", async () => {
    const error = await meetAnotherPast(() => mkdirSync(file));
    expect(error).toMatch(/--lost-majority` on c,.*EISDIR.*stop the supervisor/);
  });
});
