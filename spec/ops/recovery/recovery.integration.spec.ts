import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import type * as FileSystem from "node:fs/promises";
import { join } from "node:path";
import { recover } from "../../../lib/cli/recovery-commands.js";
import { createTerminal } from "../../../lib/cli/terminal.js";
import { configurationOf, decodeConfiguration, encodeConfiguration } from "../../../lib/core/configuration.js";
import { MIN_FORMAT } from "../../../lib/core/versions.js";
import { openRaftNode, type RecoveredState, StorageError, waitFor } from "../../../lib/index.js";
import {
  checkBackup,
  recoverAddresses,
  recoverLostMajority,
  restoreBackup,
  saveBackup,
} from "../../../lib/ops/recovery/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import type * as FailingCalls from "../../node/storage/crashes/failing-calls.js";
import { FAULTS } from "../../node/storage/crashes/failing-calls.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { flipBit } from "../../support/flip-bit.js";
import { HttpFixture } from "../../support/http-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import "../../support/without-disk-threads.js";

jest.mock("node:fs/promises", () =>
  jest
    .requireActual<typeof FailingCalls>("../../node/storage/crashes/failing-calls.js")
    .failingFileSystem(jest.requireActual<typeof FileSystem>("node:fs/promises")),
);

const root = temporaryDirectory();
const [original, dataDir, backup] = [join(root, "original"), join(root, "data"), join(root, "backup")];
const OWNER = { clusterId: "rxraft", nodeId: "a" };
const ALONE = { id: "a", peers: { a: "127.0.0.1:1" }, dataDir };
let before: RecoveredState;

beforeAll(async () => {
  const node = await openRaftNode({
    ...ALONE,
    dataDir: original,
    listen: "127.0.0.1:0",
    stateMachine: new ListMachine(),
  });
  await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
  await node.propose("saved");
  await saveBackup(node, backup);
  await node.propose("later");
  await node.stop();
  before = await stateOf(original);
});
beforeEach(copyOriginal);
afterAll(() => rmSync(root, { recursive: true, force: true }));

function removeData(): void {
  rmSync(dataDir, { recursive: true, force: true });
}

function copyOriginal(): void {
  removeData();
  cpSync(original, dataDir, { recursive: true });
}

async function stateOf(path: string): Promise<RecoveredState> {
  const storage = new FileStorage({ path });
  const { commit, anotherPastSlot: _slot, ...state } = await storage.open(OWNER).finally(() => storage.close());
  // Only the first `open` finds a final commit index.
  return commit === undefined ? state : { ...state, commit: { ...commit, isFinal: false } };
}

/** Runs `act` once for each of its calls of the file system. This call fails. Yields what a node then finds. */
async function* interrupted(prepare: () => void, act: () => Promise<unknown>): AsyncGenerator<RecoveredState> {
  for (let failing = 1; failing === 1 || FAULTS.failed !== null; failing += 1) {
    prepare();
    Object.assign(FAULTS, { calls: 0, failing, failed: null });
    await act().catch(() => expect(FAULTS.failed).not.toBeNull());
    FAULTS.failing = 0;
    yield await stateOf(dataDir);
  }
}

it("raises an old format when it recovers from a lost majority, because the others may never join", async () => {
  removeData();
  const peers = { ...ALONE.peers, b: "127.0.0.1:2", c: "127.0.0.1:3" };
  const first = {
    index: 1,
    term: 1,
    kind: "configuration",
    payload: encodeConfiguration(configurationOf(peers)),
  } as const;
  const storage = new FileStorage({ path: dataDir });
  await storage.open(OWNER);
  await storage.append({ id: 0, hardState: { term: 1, votedFor: null }, truncateAfter: null, entries: [first] });
  await storage.close();
  await recoverLostMajority(dataDir);
  const recovered = defined((await stateOf(dataDir)).configurations.at(-1));
  expect(decodeConfiguration(recovered.payload)).toMatchObject({
    learners: ["b", "c"],
    versions: { format: MIN_FORMAT },
  });
});

describe("an interruption at any call of the file system", () => {
  long(it)("leaves the old history, or the new history together with the old data", async () => {
    const seen = new Set<boolean>();
    for await (const state of interrupted(copyOriginal, () => recoverLostMajority(dataDir))) {
      const { term } = state.hardState;
      const isNew = term > before.hardState.term;
      seen.add(isNew);
      expect(state.lastLog).toEqual(isNew ? { index: before.lastLog.index + 1, term } : before.lastLog);
      expect(state.snapshot?.configuration.identity?.history !== before.snapshot?.configuration.identity?.history).toBe(
        isNew,
      );
      expect(isNew ? await stateOf(join(dataDir, `before-recovery-${term}`)) : state).toEqual(before);
      expect(readdirSync(dataDir).filter((name) => name.startsWith("recovery"))).toEqual([]);
    }
    expect(seen.size).toBe(2);
  });

  long(it)("leaves the whole backup, or a directory in which the restore can be repeated", async () => {
    for await (const { snapshot } of interrupted(removeData, () => restoreBackup(backup, ALONE))) {
      if (snapshot === null) await restoreBackup(backup, ALONE);
      const { lastLog, hardState } = await stateOf(dataDir);
      expect(lastLog).toEqual({ index: 1000 * hardState.term, term: hardState.term });
      expect(hardState.term).toBeGreaterThan(before.hardState.term);
    }
  });

  long(it)("leaves the old addresses or the new addresses", async () => {
    const seen = new Set<string | undefined>();
    for await (const { move, ...rest } of interrupted(copyOriginal, () => recoverAddresses(dataDir, { a: "h:2" }))) {
      seen.add(move?.nodes["a"]?.address);
      expect(rest).toEqual(before);
    }
    expect([...seen]).toEqual([undefined, "h:2"]);
  });
});

describe("recovery", () => {
  it("changes nothing if `confirm` declines", async () => {
    const confirm = (): boolean => false;
    expect(await recoverAddresses(dataDir, { a: "h:2" }, { confirm })).toBe(false);
    expect(await recoverLostMajority(dataDir, { confirm })).toBe(false);
    expect(await restoreBackup(backup, { ...ALONE, dataDir: join(root, "new"), confirm })).toBe(false);
    expect([await stateOf(dataDir), existsSync(join(root, "new"))]).toEqual([before, false]);
  });

  it.each([
    ["is not a data directory", () => recoverLostMajority(join(root, "typo"))],
    ["ids from a", () => recoverAddresses(dataDir, { x: "h:1" })],
    ['addresses.a is "h"', () => recoverAddresses(dataDir, { a: "h" })],
    ["a has the same address", () => recoverAddresses(dataDir, { a: "h:1", b: "h:1" })],
    ["has data; move it aside", () => restoreBackup(backup, ALONE)],
    ["sorts first", () => restoreBackup(backup, { id: "b", peers: { a: "h:1", b: "h:2" }, dataDir })],
    ["is not a backup", () => restoreBackup(join(dataDir, "snapshot"), { ...ALONE, dataDir: join(root, "new") })],
  ])("refuses a mistake: %s", async (text, act) => {
    await expect(act()).rejects.toThrow(text);
    expect(await stateOf(dataDir)).toEqual(before);
  });

  it("keeps the mark of a clean stop", async () => {
    await (
      await openRaftNode({ ...ALONE, listen: "127.0.0.1:0", stateMachine: new ListMachine(), isolate: false })
    ).stop();
    await recoverLostMajority(dataDir, { confirm: () => false });
    await recoverAddresses(dataDir, { a: "h:2" });
    const storage = new FileStorage({ path: dataDir });
    expect((await storage.open(OWNER).finally(() => storage.close())).commit?.isFinal).toBe(true);
  });

  it("refuses the directory of a running node", async () => {
    const storage = new FileStorage({ path: dataDir });
    await storage.open(OWNER);
    await expect(recoverLostMajority(dataDir)).rejects.toThrow("is in use by process");
    await storage.close();
  });

  it("begins with a higher term when the same backup is restored again later", async () => {
    const terms: number[] = [];
    for (const minute of [0, 1]) {
      removeData();
      const now = jest.spyOn(Date, "now").mockReturnValue(Date.UTC(2100, 0, 1, 0, minute));
      await restoreBackup(backup, ALONE).finally(() => now.mockRestore());
      terms.push((await stateOf(dataDir)).hardState.term);
    }
    expect(terms).toEqual([2_524_608_000_000, 2_524_608_060_000]);
  });

  it("refuses a clock that is over a minute before the backup, before it asks or writes", async () => {
    const { takenAt } = await checkBackup(backup);
    const confirm = jest.fn(() => true);
    const restoreEarly = (ms: number): Promise<boolean> => {
      const now = jest.spyOn(Date, "now").mockReturnValue(Date.parse(takenAt) - ms);
      return restoreBackup(backup, { ...ALONE, confirm }).finally(() => now.mockRestore());
    };
    removeData();
    const refused = restoreEarly(60_001);
    await expect(refused).rejects.toThrow(StorageError);
    await expect(refused).rejects.toThrow(`the backup was taken at ${takenAt}`);
    expect([confirm.mock.calls.length, existsSync(dataDir)]).toEqual([0, false]);
    expect(await restoreEarly(60_000)).toBe(true);
  });

  it("notices damaged addresses", async () => {
    await recoverAddresses(dataDir, { a: "h:2" });
    const file = join(dataDir, "addresses.json");
    flipBit(file, readFileSync(file).indexOf("h:2"));
    await expect(stateOf(dataDir)).rejects.toThrow("repeat rxraft recover --addresses");
  });

  long(it)("notices a backup that is changed or cut at any byte", async () => {
    const whole = readFileSync(backup);
    const file = join(root, "damaged");
    for (let at = 0; at < whole.length; at += 1) {
      for (const bytes of [whole.subarray(0, at), whole.map((byte, i) => (i === at ? byte ^ 1 : byte))]) {
        writeFileSync(file, bytes);
        await expect(checkBackup(file)).rejects.toThrow(StorageError);
      }
    }
  });
});

describe("the commands", () => {
  it.each([
    ["yes", 0],
    ["", 1],
    ["no", 1],
    [null, 2],
  ])("recover says what may be lost; after the answer %p, it ends with %i", async (answer, code) => {
    let printed = "";
    const terminal = createTerminal({ write: (text: unknown) => (printed += String(text)) !== "" }, {});
    const ended = recover(
      { data: dataDir, lostMajority: true },
      { terminal, notes: terminal, ask: async () => answer },
    );
    expect(await ended.catch((error: unknown) => (error as { exitCode: number }).exitCode)).toBe(code);
    expect(printed).toContain("MAY BE LOST: every acknowledged write that has not reached a");
    expect((await stateOf(dataDir)).hardState.term > before.hardState.term).toBe(code === 0);
  });

  it("backup replaces a file only after a yes, and only with a complete backup", async () => {
    const [http, client, file] = [await HttpFixture.open(), new ClientFixture(), join(dataDir, "taken")];
    const run = async (yes: boolean): Promise<number> =>
      (await client.run("backup", [file], [new URL(http.url("/")).host], { yes })).code;
    try {
      writeFileSync(file, "old");
      expect(await run(false)).toBe(2);
      http.node.failure = new Error("the disk is full");
      expect(await run(true)).toBe(1);
      expect(readFileSync(file, "utf8")).toBe("old");
      http.node.failure = null;
      expect(await run(true)).toBe(0);
      expect(await checkBackup(file)).toMatchObject({ bytes: 100 });
      expect(readdirSync(dataDir).filter((name) => name.startsWith("taken"))).toEqual(["taken"]);
    } finally {
      client.close();
      await http.close();
    }
  });
});
