import fs from "node:fs";
import { basename } from "node:path";
import { CHECKPOINT_HEADER } from "../../../lib/base/checkpoint.js";
import { ofType, StorageError, StorageFullError } from "../../../lib/index.js";
import { checkpointFrom } from "../../../lib/sqlite/disk/incoming.js";
import { openTestDatabases } from "../../../lib/testing/test-databases.js";
import { clusters, dropLog } from "../members.js";
import { long } from "../../support/long.js";
import { DOCS, MIB, names } from "./support.js";

const PROGRAM = { ...DOCS, transactions: { ...DOCS.transactions, answer: () => "x".repeat(4_000) } };

describe("a database with 6 MiB of idempotency keys and results", () => {
  clusters(); // takes the warnings
  /** For each member. Without keys, the reserve of these disks has 32 MiB. */
  let freeMib: number[];
  beforeEach(() => {
    freeMib = [900, 900, 900];
    jest
      .spyOn(fs, "statfsSync")
      .mockImplementation(
        (path) => ({ bsize: MIB, blocks: 1_000, bavail: freeMib[Number(basename(String(path)))] }) as fs.StatsFs,
      );
  });
  afterEach(() => jest.restoreAllMocks());

  const open = (ids: string[]) => openTestDatabases({ ...PROGRAM, ids });

  async function addKeys(members: Awaited<ReturnType<typeof open>>): Promise<void> {
    const a = members.member("a");
    await Promise.all(Array.from({ length: 1_540 }, (_, n) => a.dispatch(["answer"], { key: String(n) })));
  }

  long(it)("keeps twice their size from its rows, also after a restart, until they expire", async () => {
    await using members = await open(["a"]);
    await addKeys(members);
    await members.member("a").node.takeSnapshot();
    const a = await members.restart("a");
    const addWith = async (mib: number) => {
      freeMib = [mib];
      await members.advance(1_000);
      await a.run("add", `with ${mib}`, MIB / 2);
    };
    await expect(addWith(43)).rejects.toThrow(StorageFullError);
    await addWith(46);
    await members.advance(65 * 60_000);
    await addWith(34);
    expect(await a.read(names)).toEqual(["with 46", "with 34"]);
  });

  long(describe)("and a copy that is read from the file itself", () => {
    /** Resolves with the number of bytes that are missing. */
    async function readWithPauses(msForEachMib: number): Promise<number> {
      await using members = await open(["a"]);
      await addKeys(members);
      freeMib = [30]; // no room for compaction
      const { meta, chunks } = await members.member("a").node.exportSnapshot();
      let [bytes, pauses] = [0, 0];
      for await (const { length } of chunks)
        for (bytes += length; pauses < bytes / MIB; pauses += 1) await members.advance(msForEachMib);
      return meta.bytes - bytes;
    }

    it("serves a reader that takes minutes for the keys", async () => {
      expect(await readWithPauses(20_000)).toBe(0);
    });

    it("gives up on a reader that pauses for over a minute among the keys", async () => {
      await expect(readWithPauses(61_000)).rejects.toThrow(StorageError);
    });
  });

  it("keeps them if the reader of a backup changes its chunks", async () => {
    await using members = await open(["a"]);
    await addKeys(members);
    const a = members.member("a");
    for await (const chunk of (await a.node.exportSnapshot()).chunks) chunk.fill(0);
    expect((await a.dispatch(["answer"], { key: "7" })).value).toBe("x".repeat(4_000));
    expect(a.metrics.value.application?.keys).toBe(1_540);
  });

  it("is stored by its receiver while the keys arrive, and not collected in memory", async () => {
    await using members = await open(["a"]);
    await addKeys(members);
    const { meta, chunks } = await members.member("a").node.exportSnapshot();
    let [received, stored, mostHeld, databaseBytes] = [0, 0, 0, 0];
    async function* arriving() {
      for await (const chunk of chunks) {
        received += chunk.length;
        yield chunk;
      }
    }
    const store = async (database: AsyncIterable<Uint8Array>, tableBytes: number) => {
      expect(stored).toBe(CHECKPOINT_HEADER.length + tableBytes);
      for await (const { length } of database) databaseBytes += length;
    };
    for await (const { length } of checkpointFrom(arriving(), () => undefined, store)) {
      if (stored > meta.bytes - 5 * MIB) mostHeld = Math.max(mostHeld, received - stored); // the session comes first
      stored += length;
    }
    expect(stored - CHECKPOINT_HEADER.length + databaseBytes).toBe(meta.bytes);
    expect(mostHeld).toBeGreaterThan(0);
    expect(mostHeld).toBeLessThan(MIB / 2);
  });

  long(it)("is refused by a member without room before the keys are sent, and taken once it has room", async () => {
    await using members = await open(["a", "b", "c"]);
    await members.member("c").run("add", "old", 10);
    await members.stop("c");
    await addKeys(members);
    for (const db of [members.member("a"), members.member("b")]) await db.read().then(() => dropLog(db));
    freeMib[2] = 12; // a quarter of the reserve stays free, so only the rows would fit
    const c = await members.restart("c");
    let [mostBytes, failure] = [0, ""];
    c.node.events
      .pipe(ofType("SnapshotReceived"))
      .subscribe(({ receivedBytes }) => (mostBytes = Math.max(mostBytes, receivedBytes)));
    c.node.events.pipe(ofType("SnapshotFailed")).subscribe(({ error }) => (failure = error));
    await members.advance(10_000);
    expect(failure).toContain("more than the disk can spare");
    expect(mostBytes).toBeLessThan(3 * MIB);
    freeMib[2] = 20; // the session has 4 MiB of results too
    await members.advance(10_000);
    expect(c.metrics.value.application?.keys).toBe(1_540);
  });
});
