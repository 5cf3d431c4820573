import { OutdatedError, StorageError } from "../../../../lib/index.js";
import { SimulatedDatabase } from "../../../system/simulation/database.js";
import { defined } from "../../../support/defined.js";
import { DiskCluster } from "../../../support/disk-cluster.js";
import { ListMachine } from "../../../support/list-machine.js";

/** A single node that has applied x and y, and runs. */
async function alone(): Promise<DiskCluster> {
  const cluster = await DiskCluster.of(["a"]);
  await cluster.write("a", "x", "y");
  return cluster;
}

/** The start is refused, the database is closed again, and its content is as it was. */
async function expectRefusal(cluster: DiskCluster, advice: RegExp): Promise<void> {
  const before = cluster.database("a").copy();
  let close: jest.SpyInstance | undefined;
  cluster.onMachine = (machine) => (close = jest.spyOn(machine, "close"));
  const refusal = await cluster.restart("a").catch((error: unknown) => error);
  expect(refusal).toBeInstanceOf(StorageError);
  expect((refusal as Error).message).toMatch(advice);
  expect(close).toHaveBeenCalledTimes(1);
  expect(cluster.database("a")).toEqual(before);
}

function changeMark(cluster: DiskCluster, change: (mark: string) => string): void {
  const database = cluster.database("a");
  database.transactions.push({ type: "sync", mark: change(defined(database.mark)), keepResultsAfter: 0 });
}

function callsSince(cluster: DiskCluster, count: number): string[] {
  return cluster
    .database("a")
    .transactions.slice(count)
    .map(({ type }) => type);
}

describe("a start that finds a mark of another incarnation", () => {
  it("refuses the database of another node", async () => {
    const cluster = await DiskCluster.of(["a", "b"]);
    await cluster.write("b", "x");
    cluster.databases.set("a", cluster.database("b").copy());
    await expectRefusal(cluster, /belongs to node b of cluster rxraft, not to node a.*move the database aside/);
  });

  it("refuses the database of another cluster", async () => {
    const cluster = await alone();
    changeMark(cluster, (mark) => mark.replace("1 rxraft", "1 shop"));
    await expectRefusal(cluster, /belongs to node a of cluster shop.*move the database aside/);
  });

  it("refuses its own database once the directory is emptied", async () => {
    const cluster = await alone();
    cluster.empty("a");
    await expectRefusal(cluster, /was emptied or restored.*move the database aside/);
  });
});

describe("a start that finds a mark that is not in the log", () => {
  it("refuses a mark beyond the log: the directory is an old copy", async () => {
    const cluster = await alone();
    cluster.crash("a");
    const { image } = cluster.disk("a");
    image.entries.truncateAfter(3);
    image.commit = null;
    await expectRefusal(cluster, /has applied entry 4 of term 2.*ends with entry 3.*directory is an old copy/);
  });

  it("refuses a mark with another term than the log has there", async () => {
    const cluster = await alone();
    changeMark(cluster, (mark) => mark.replace(/ 2$/, " 3"));
    await expectRefusal(cluster, /has applied entry 4 of term 3.*directory is an old copy/);
  });
});

describe("a start that finds a mark at or after the stored snapshot", () => {
  it("goes on after a clean stop without applying or restoring anything", async () => {
    const cluster = await alone();
    await cluster.result(cluster.node("a").stop());
    cluster.database("a").crash();
    const count = cluster.database("a").transactions.length;
    await cluster.start("a");
    expect(await cluster.words("a")).toEqual(["x", "y"]);
    expect(cluster.stored("a")).toBe("checkpoint");
    expect(callsSince(cluster, count)).toEqual([]);
  });

  it("counts the mark as committed, and applies only what follows it", async () => {
    const cluster = await DiskCluster.of(["a", "b", "c"]);
    await cluster.write("a", "x");
    await cluster.checkpoint("a");
    await cluster.write("a", "y");
    const { applied } = cluster.node("a").metrics.value;
    cluster.crash("a");
    cluster.network.isolate("a");
    cluster.disk("a").image.commit = null;
    await cluster.start("a");
    expect(cluster.eventsOf("a", "NodeStarted")).toMatchObject([{ committed: applied, applied }]);
    expect(await cluster.words("a")).toEqual(["x", "y"]);
  });

  it("applies again what a crash has taken from the database", async () => {
    const cluster = await alone();
    await cluster.checkpoint("a");
    await cluster.write("a", "kept");
    await cluster.write("a", "lost");
    cluster.database("a").crash(1);
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y", "kept", "lost"]);
  });
});

describe("a start that finds a full snapshot", () => {
  it("restores it if there is no mark, which converts a machine that was in memory", async () => {
    const cluster = new DiskCluster(["a"]);
    await cluster.start("a", { stateMachine: new ListMachine() });
    await cluster.write("a", "x");
    await cluster.checkpoint("a");
    await cluster.write("a", "y");
    expect(cluster.stored("a")).toBe("copy");
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y"]);
    await cluster.until(() => cluster.stored("a") === "checkpoint");
  });

  it("restores it if the mark is older", async () => {
    const cluster = await alone();
    await cluster.restart("a", { stateMachine: new ListMachine() });
    await cluster.write("a", "z");
    await cluster.checkpoint("a");
    const count = cluster.database("a").transactions.length;
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y", "z"]);
    expect(callsSince(cluster, count)).toContain("restore");
  });
});

describe("a start that finds no mark and no snapshot", () => {
  it("applies the log from its start", async () => {
    const cluster = await alone();
    cluster.databases.delete("a");
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y"]);
  });
});

describe("a start that finds a checkpoint", () => {
  it("refuses if the database is deleted, and says to empty the node or to restore a backup", async () => {
    const cluster = await alone();
    await cluster.checkpoint("a");
    cluster.databases.set("a", new SimulatedDatabase());
    await expectRefusal(cluster, /database is empty.*through entry 4.*its database aside.*restore a backup/);
  });

  it("refuses if the database is older, and so skips no gap of the compacted log", async () => {
    const cluster = await alone();
    const older = cluster.database("a").copy();
    await cluster.write("a", "z");
    await cluster.checkpoint("a");
    cluster.databases.set("a", older);
    await expectRefusal(cluster, /ends with entry 4.*through entry 5.*its database aside.*restore a backup/);
  });

  it.each(["deleted", "older"])("rebuilds a database that is %s from a whole log, and syncs it", async (mistake) => {
    const cluster = await DiskCluster.of(["a"], { snapshotPolicy: {} });
    await cluster.write("a", "x");
    const older = cluster.database("a").copy();
    await cluster.write("a", "y");
    await cluster.checkpoint("a");
    cluster.databases.set("a", mistake === "older" ? older : new SimulatedDatabase());
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y"]);
    expect(cluster.database("a").unsynced).toBe(0); // the log may now be compacted without another checkpoint
  });

  it("refuses a database that has lost results, and says what to do", async () => {
    const cluster = await alone();
    await cluster.checkpoint("a");
    await cluster.write("a", "z");
    cluster.onMachine = (machine) => (machine.results = () => Promise.reject(new Error("no such row")));
    await expect(cluster.restart("a")).rejects.toThrow(/results of entries 5 to 5 \(no such row\).*database aside/);
  });

  it("refuses a state machine without onDisk, and gives it no byte of the checkpoint", async () => {
    const cluster = await alone();
    await cluster.checkpoint("a");
    const stateMachine = new ListMachine();
    await expect(cluster.restart("a", { stateMachine })).rejects.toThrow(/only a checkpoint.*pass onDisk\(machine\)/);
    expect(stateMachine.words).toEqual([]);
  });

  it("replays a whole log in place of a damaged checkpoint, and repairs that", async () => {
    const cluster = await DiskCluster.of(["a"], { snapshotPolicy: {} });
    for (const word of ["x", "y"]) {
      await cluster.write("a", word);
      await cluster.checkpoint("a");
    }
    cluster.disk("a").corruptSnapshot();
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x", "y"]);
    await cluster.until(() => cluster.eventsOf("a", "DataRepaired").length === 1);
    expect(cluster.stored("a")).toBe("checkpoint");
  });
});

describe("a start that can't read the mark", () => {
  it("refuses a mark that the machine has changed", async () => {
    const cluster = new DiskCluster(["a"]);
    cluster.onMachine = (machine) => {
      const open = machine.open.bind(machine);
      machine.open = async () => (await open()) ?? "17";
    };
    await expect(cluster.start("a")).rejects.toThrow(/open\(\) returned "17", which is no mark/);
  });

  it("refuses a mark of a newer rxraft", async () => {
    const cluster = await alone();
    changeMark(cluster, (mark) => mark.replace("rxraft 1", "rxraft 2"));
    await expect(cluster.restart("a")).rejects.toThrow(OutdatedError);
  });
});
