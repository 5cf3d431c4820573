import "../../support/without-disk-threads.js";
import { cpSync, existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { withMigration } from "../../../lib/base/ports.js";
import { msgpackCodec, sessionCodec, StorageFullError, withSessions } from "../../../lib/index.js";
import { migrationFor } from "../../../lib/open/migration.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { replicatedMachine } from "../../../lib/store/reducer/replicated-machine.js";
import { envelope, filesIn, IDENTITY, oldDirectory, scratch, unpack } from "./old-directory.js";

/** Runs before each call that changes a file or a folder. The calls run one at a time. */
let mockBefore: (call: string) => void = () => undefined;

jest.mock("node:fs/promises", () => {
  type Calls = Record<string, (...args: unknown[]) => Promise<unknown>>;
  const real = jest.requireActual<Calls>("node:fs/promises");
  let last: Promise<unknown> = Promise.resolve();
  const watch = (target: Calls, names: readonly string[]): Calls => {
    for (const name of names) {
      const call = target[name]?.bind(target);
      target[name] = (...args) => {
        const result = last.then(async () => {
          mockBefore(name);
          const value = await call?.(...args);
          return name === "open" ? watch(value as Calls, ["write", "writeFile"]) : value;
        });
        last = Promise.allSettled([result]);
        return result;
      };
    }
    return target;
  };
  return watch({ ...real }, ["open", "mkdir", "rename", "rm", "copyFile"]);
});

afterEach(() => (mockBefore = () => undefined));

/** Opens a directory as the node of a store does, and returns all that it holds. */
async function contentsOf(path: string, nodeId = "a"): Promise<unknown> {
  const reduced = replicatedMachine((state: unknown) => state, null);
  const stateMachine = withSessions(reduced, { resultCodec: msgpackCodec() });
  const { migrate } = migrationFor({ id: nodeId, stateMachine, commandCodec: sessionCodec(msgpackCodec()) });
  const storage = new FileStorage({ path });
  try {
    const { hardState, compacted, lastLog, snapshot } = await storage.open(
      withMigration({ ...IDENTITY, nodeId }, migrate),
    );
    const entries = await storage.read(compacted.index + 1, lastLog.index, Infinity);
    const chunks: Uint8Array[] = [];
    for await (const chunk of (await storage.readSnapshot())?.chunks ?? []) chunks.push(chunk);
    const log = entries.map((entry) => ({ ...entry, payload: Buffer.from(entry.payload).toString("base64") }));
    return { hardState, compacted, lastLog, snapshot, log, state: Buffer.concat(chunks).toString("base64") };
  } finally {
    await storage.close();
  }
}

/** Migrates `path`, and returns a copy of each state that a kill could leave. */
async function imagesOf(path: string, nodeId = "a"): Promise<string[]> {
  const images = new Map<string, string>();
  mockBefore = () => {
    const key = JSON.stringify(filesIn(path));
    if (images.has(key)) return;
    const image = scratch();
    cpSync(path, image, { recursive: true, filter: (name) => !statSync(name).isSocket() });
    images.set(key, image);
  };
  await contentsOf(path, nodeId);
  mockBefore = () => undefined;
  return [...images.values()];
}

function isOld(path: string): boolean {
  return /"formatVersion": ?2/.test(readFileSync(join(path, "rxraft.json"), "utf8"));
}

describe("a migration", () => {
  it("survives a kill before any of its writes, and never harms the old files", async () => {
    const path = join(unpack("store-three-one-behind-a-snapshot"), "b");
    const old = filesIn(path);
    const images = await imagesOf(path, "b");
    const whole = await contentsOf(path, "b");
    expect(Object.keys(old)).toContain("snapshot");
    expect(new Set(images.map(isOld))).toEqual(new Set([true, false]));
    for (const image of images) {
      if (isOld(image)) expect(filesIn(image)).toMatchObject(old);
      expect(await contentsOf(image, "b")).toEqual(whole);
      expect(filesIn(join(image, "before-migration"))).toEqual(old);
      expect(Object.keys(filesIn(image)).filter((name) => /^recovery|\.tmp/.test(name))).toEqual([]);
    }
  });

  it("begins afresh if the old release has written more after a kill", async () => {
    const commands = [1, 2].map((action) => envelope(5, [], Uint8Array.of(action)));
    const images = await imagesOf(await oldDirectory(commands.slice(0, 1)));
    const prepared = images.filter((image) => isOld(image) && existsSync(join(image, "recovery-0.ready")));
    expect(prepared).not.toEqual([]);
    for (const image of prepared) {
      cpSync(await oldDirectory(commands), image, { recursive: true });
      expect(await contentsOf(image)).toMatchObject({ lastLog: { index: 3 } });
    }
  });

  it("fails, and does not wait, wherever the disk fills up, and succeeds once there is space", async () => {
    const original = await oldDirectory([envelope(5, [], Uint8Array.of(1))]);
    const old = filesIn(original);
    let failures = 0;
    for (let isFull = true; isFull; failures += 1) {
      const path = scratch();
      cpSync(original, path, { recursive: true });
      let writes = 0;
      isFull = false;
      mockBefore = (call) => {
        if (!["write", "writeFile", "copyFile"].includes(call) || !isOld(path) || writes++ < failures) return;
        isFull = true;
        throw Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });
      };
      const outcome = await contentsOf(path).catch((error: unknown) => error);
      mockBefore = () => undefined;
      if (isOld(path)) expect([outcome, filesIn(path)]).toMatchObject([expect.any(StorageFullError), old]);
      expect(await contentsOf(path)).toMatchObject({ lastLog: { index: 2 } });
    }
    expect(failures).toBeGreaterThan(5);
  });
});
