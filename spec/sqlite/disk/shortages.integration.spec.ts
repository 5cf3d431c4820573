import { firstValueFrom } from "rxjs";
import { pipeTransitions, StorageFullError } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { summaryOf } from "../../system/problems/views.js";
import { MIB, names } from "./support.js";
import { onVolumes } from "./volumes.js";

describe("volumes that run out of space", () => {
  it("make a leader that can't apply hand over and refuse its calls, until it has room", async () => {
    await using volumes = await onVolumes();
    const small = defined(volumes.all().find(({ metrics }) => metrics.value.role === "leader"));
    const other = defined(volumes.all().find((each) => each !== small));
    await volumes.leave({ [small.node.id]: 0 });
    await other.run("add", "first", 10);
    await expect(small.read(names)).rejects.toThrow(StorageFullError);
    await volumes.advance(2_000);
    expect(small.metrics.value).toMatchObject({ role: "follower", unfitReason: "storageFull" });
    for (const call of [() => small.run("add", "refused", 10), () => small.read(names), () => small.lock("job")])
      await expect(call()).rejects.toThrow(`out of disk space: the disk of ${small.node.id} is full`);
    await other.run("add", "second", 10);

    const followed = firstValueFrom(small.follow("names"));
    const { problems } = small.metrics.value;
    await volumes.advance(65_000);
    expect(small.metrics.value.problems).toBe(problems);
    const summary = summaryOf(volumes.all().map(({ metrics }) => metrics.value));
    expect(summary).toMatchObject({
      headline: expect.stringMatching(/^A disk is full: node . leads/),
      detail: expect.stringMatching(/^The disk of \S+ is full\. See all 2 problems below\.$/),
    });

    await volumes.leave({});
    expect(await followed).toEqual(["first", "second"]);
    await small.run("add", "third", 10);
    expect(await small.read(names)).toEqual(["first", "second", "third"]);
    expect(volumes.codes()).toEqual([[], [], []]);
  });

  it("only delay the calls of a member that has room again within a second", async () => {
    await using volumes = await onVolumes();
    const small = await volumes.cluster.leader();
    const other = defined(volumes.all().find((each) => each !== small));
    await volumes.leave({ [small.node.id]: 0 });
    await other.run("add", "first", 10);
    const read = Promise.allSettled([small.read(names)]);
    await volumes.advance(700);
    await volumes.leave({}, 0);
    await small.run("add", "second", 10);
    expect(await read).toMatchObject([{ value: expect.arrayContaining(["first"]) }]);
    expect(small.metrics.value.role).toBe("leader");
  });

  it("make the clients of a member that can't apply fail over", async () => {
    await using volumes = await onVolumes();
    const client = await volumes.cluster.connect();
    const lock = await client.lock("held");
    let followed: unknown;
    client.follow("names").subscribe((rows) => (followed = rows));
    await volumes.leave({ a: 0 });
    await volumes.cluster.member("b").run("add", "first", 10);
    await volumes.advance(2_000);
    expect(await client.read()).toEqual({ version: 1 });
    expect(await client.query("names")).toEqual(["first"]);
    await client.dispatch(["add", "second", 10]);
    await volumes.advance(30_000);
    expect([followed, lock.held]).toEqual([["first", "second"], true]);
  });

  it.each([
    [6_000, true],
    [20_000, false],
  ])("stop a member for %i ms: it keeps a lock of 15 s: %s", async (ms, isKept) => {
    await using volumes = await onVolumes();
    const a = volumes.cluster.member("a");
    const lock = await volumes.cluster.member("c").lock("job", { ttlMs: 15_000 });
    await volumes.leave({ c: 0 }, 1_000);
    await a.run("add", "first", 10);
    await volumes.advance(ms);
    expect(volumes.codes()[2]).toContain("diskFull");
    expect((await a.tryLock("job")) === null).toBe(isKept);
    await volumes.leave({}, 20_000);
    expect(lock.held).toBe(isKept);
  });

  it.each(["a", "abc"])("still serve reads if all of them (%s) are full, and recover", async (ids) => {
    await using volumes = await onVolumes([...ids]);
    const a = volumes.cluster.member("a");
    await volumes.leave({ a: 0, b: 0, c: 0 });
    await expect(a.run("add", "refused", 10)).rejects.toThrow(StorageFullError);
    expect(await a.read(names)).toEqual([]);
    expect(volumes.codes()[0]).toContain("databaseFull");
    await volumes.leave({});
    await a.run("add", "first", 10);
    expect(volumes.codes().flat()).toEqual([]);
  });

  it("let the pipe of a member that could not apply go on afterwards", async () => {
    await using volumes = await onVolumes();
    const { cluster } = volumes;
    const onError = jest.fn();
    const piped: unknown[] = [];
    pipeTransitions(cluster.member("c"), "audit", async (batch) => void piped.push(...batch), { onError });
    await volumes.leave({});
    await volumes.leave({ c: 0 });
    await cluster.member("a").run("add", "meanwhile", 10);
    await volumes.advance(40_000);
    expect(volumes.codes()[2]).toContain("diskFull");
    await volumes.leave({});
    await volumes.advance(40_000);
    expect(onError.mock.calls.flat()).toContainEqual(expect.any(StorageFullError));
    expect(piped).toContainEqual(expect.objectContaining({ action: ["add", "meanwhile", 10] }));
  });

  it("are low well before a small database with a pipe is refused", async () => {
    await using volumes = await onVolumes(["a"]);
    const a = volumes.cluster.member("a");
    pipeTransitions(a, "audit", async () => undefined);
    await volumes.leave({ a: 135 });
    expect(volumes.codes()).toEqual([["diskLow"]]);
    await a.run("add", "fits", MIB);
    await volumes.leave({ a: 95 });
    await expect(a.run("add", "refused", MIB)).rejects.toThrow(StorageFullError);
    expect(volumes.codes()).toEqual([["databaseFull", "diskLow"]]);
  });

  it("stay low while the free space wavers, until they have gained the missing margin", async () => {
    await using volumes = await onVolumes(["a"]);
    for (const a of [70, 80, 70, 80]) {
      await volumes.leave({ a });
      expect(volumes.codes()).toEqual([["diskLow"]]);
    }
    const marginBytes = defined(volumes.cluster.member("a").metrics.value.storage?.marginBytes);
    await volumes.leave({ a: 80 - marginBytes / MIB });
    expect([volumes.codes(), volumes.warnings.length]).toEqual([[[]], 1]);
  });

  it("are not low only because they are small", async () => {
    await using volumes = await onVolumes(["a"], 24);
    await volumes.leave({ a: 16 });
    expect(volumes.codes()).toEqual([[]]);
  });

  it("don't make a member that has restarted without contact speak for the majority", async () => {
    await using volumes = await onVolumes();
    await volumes.leave({ c: 20 });
    volumes.cluster.partition("c");
    await volumes.cluster.restart("c");
    await volumes.advance(4_000);
    expect(volumes.codes()[2]).toContain("diskLow");
    expect(volumes.codes().flat()).not.toContain("databaseFull");
  });
});
