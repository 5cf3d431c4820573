import { copyFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, take, toArray } from "rxjs";
import {
  DivergedError,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  openReplicated,
  type RaftEvent,
  StorageError,
} from "rxraft";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { recoverAddresses, recoverLostMajority } from "../../../lib/ops/recovery/index.js";
// Compiles the code of the worker thread now, and not during the first test.
import "../isolate/fixture.js";
import { BOOKED, booking, BOOKINGS, REWRITTEN } from "../../support/desks.js";
import { defined } from "../../support/defined.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { catchWarnings } from "../../support/warnings.js";

let dataDir: string;
let disk: MemoryDisk;
let warnings: ReturnType<typeof catchWarnings>;

beforeEach(() => {
  [dataDir, disk] = [temporaryDirectory(), new MemoryDisk()];
  warnings = catchWarnings(/^RXRAFT_STATE(_KEPT|S_DIFFER)/);
});
afterEach(() => {
  warnings[Symbol.dispose]();
  rmSync(dataDir, { recursive: true, force: true });
});

const onFiles = (isolate: boolean) => () => ({ listen: "127.0.0.1:0", dataDir, isolate });
const inMemory = () => ({ storage: new MemoryStorage(disk), transport: new MemoryNetwork().transport() });
const codes = () => warnings.map((warning) => warning.split(":")[0]);

function soleMember(wiring: () => object) {
  const open = (limit: number, options = {}) =>
    openReplicated({
      node: { id: "a", peers: { a: "127.0.0.1:1" }, ...(wiring() as { dataDir: string }), ...options },
      reducer: booking(limit),
      initial: {},
    });
  const book = async () => {
    await using store = await open(1);
    for (const each of BOOKINGS) await Promise.allSettled([store.dispatch(each)]);
  };
  return { open, book };
}

describe.each([
  ["on files, with a thread", onFiles(true)],
  ["on files, without a thread", onFiles(false)],
  ["in memory", inMemory],
])("a sole member %s", (_, wiring) => {
  const { open, book } = soleMember(wiring);
  const refusalsOf = async (store: Awaited<ReturnType<typeof open>>) =>
    (await firstValueFrom(store.actions({ from: 1 }).pipe(take(3), toArray()))).map(({ refusal }) => refusal);
  beforeEach(book);

  it("keeps its past through an edit and its rollback, and says so once for each", async () => {
    const edited = await open(2);
    expect(edited.state.value).toEqual(BOOKED);
    await expect(refusalsOf(edited)).rejects.toThrow(StorageError); // the refusals of its replay are not the true ones
    await edited.dispatch(["ann", "d3"]);
    await edited.stop();
    for (const limit of [2, 1, 1]) {
      await using store = await open(limit);
      expect(store.state.value).toEqual({ ...BOOKED, d3: "ann" });
    }
    expect(codes()).toEqual(["RXRAFT_STATE_KEPT", "RXRAFT_STATE_KEPT"]);
  });

  it("takes no snapshot and keeps its refusals if the replay is equal", async () => {
    const events: RaftEvent[] = [];
    const store = await open(1, { reporter: (event: RaftEvent) => void events.push(event) });
    expect(await refusalsOf(store)).toEqual([undefined, "too many", undefined]);
    await store.stop();
    expect(events.filter(({ type }) => /Snapshot|Warning|Compact/.test(type))).toEqual([]);
    expect(store.metrics.value.snapshot.index).toBe(0);
  });

  it("says nothing if it has stopped right after a snapshot", async () => {
    const store = await open(1);
    await store.read();
    await store.node.takeSnapshot();
    await store.node.stop();
    await using next = await open(1);
    expect([await next.read(), codes()]).toEqual([BOOKED, []]);
  });

  it("serves the replayed state with strict: false", async () => {
    await using store = await open(2, { compare: { strict: false } });
    expect([store.state.value, codes()]).toEqual([REWRITTEN, ["RXRAFT_STATES_DIFFER"]]);
  });

  it("keeps its state with strict: true, which is the default", async () => {
    await using store = await open(2, { compare: { strict: true } });
    expect(store.state.value).toEqual(BOOKED);
  });
});

describe("the file of the final state", () => {
  const { open, book } = soleMember(onFiles(false));

  it("exists only while the member is stopped", async () => {
    await book();
    expect(readdirSync(dataDir)).toContain("final-state");
    await using store = await open(1);
    await store.dispatch(["cat", "d3"]);
    expect(readdirSync(dataDir)).not.toContain("final-state");
  });

  it.each([10, -1])("counts as missing if its byte %i is damaged", async (at) => {
    await book();
    const file = join(dataDir, "final-state");
    const bytes = readFileSync(file);
    writeFileSync(file, Uint8Array.from(bytes).with(at, ~(bytes.at(at) ?? 0)));
    await expect(open(2)).rejects.toThrow(DivergedError);
    await using store = await open(1);
    expect([await store.read(), codes()]).toEqual([BOOKED, []]);
  });

  it("reports no edit if a snapshot of the same state was finished during the stop", async () => {
    await book();
    copyFileSync(join(dataDir, "final-state"), join(dataDir, "snapshot"));
    await using store = await open(1);
    expect([await store.read(), codes()]).toEqual([BOOKED, []]);
  });

  it.each([
    ["a change of the addresses", () => recoverAddresses(dataDir, { a: "127.0.0.1:2" })],
    ["a recovery that was not confirmed", () => recoverLostMajority(dataDir, { confirm: () => false })],
  ])("still counts after %s", async (_, recover) => {
    await book();
    await recover();
    await using store = await open(2);
    expect([await store.read(), codes()]).toEqual([BOOKED, ["RXRAFT_STATE_KEPT"]]);
  });

  it("stays with the old data that a recovery keeps", async () => {
    await book();
    await recoverLostMajority(dataDir);
    const old = defined(readdirSync(dataDir).find((name) => name.startsWith("before-recovery")));
    await using store = await open(2, { dataDir: join(dataDir, old) });
    expect(await store.read()).toEqual(BOOKED);
  });

  it("is not written past a subclass that may encrypt its snapshots", async () => {
    class Encrypting extends FileStorage {
      override saveSnapshot(...given: Parameters<FileStorage["saveSnapshot"]>) {
        return super.saveSnapshot(...given);
      }
    }
    await soleMember(() => ({ ...inMemory(), storage: new Encrypting({ path: dataDir }) })).book();
    expect(readdirSync(dataDir)).not.toContain("final-state");
  });
});
