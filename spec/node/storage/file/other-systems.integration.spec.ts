import { cpSync, existsSync, promises, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, from, toArray } from "rxjs";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { assertEntries, chunked, commands, IDENTITY, metaOf } from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import "../../../support/without-disk-threads.js";

const { open, rename, realpath } = promises;
const { platform } = process;
let root: string;
let path: string;
let storage: FileStorage;

beforeEach(() => {
  root = temporaryDirectory();
  path = join(root, "data");
  storage = new FileStorage({ path });
});
afterEach(async () => {
  await storage.close();
  jest.restoreAllMocks();
  Object.defineProperty(process, "platform", { value: platform });
  rmSync(root, { recursive: true });
});

const systemError = (code: string): Error => Object.assign(new Error(code), { code });
const save = (index: number): Promise<unknown> =>
  storage.saveSnapshot(metaOf(index, 1), chunked(Buffer.from(`state ${index}`), 4), { replaceLog: false });
const textOf = async (snapshot: Awaited<ReturnType<FileStorage["readSnapshot"]>>): Promise<string> =>
  Buffer.concat(await firstValueFrom(from(defined(snapshot).chunks).pipe(toArray()))).toString();
const snapshotFiles = (): string[] => readdirSync(path).filter((name) => name.startsWith("snapshot"));

/** Writes three entries, each longer than the file that was made for it, and a snapshot of the first. */
async function fill(): Promise<void> {
  for (const entry of commands(1, 3, 1, 150_000))
    await storage.append({ id: 0, hardState: null, truncateAfter: null, entries: [entry] });
  await save(1);
}

async function reopen(at = path): Promise<void> {
  await storage.close();
  path = at;
  storage = new FileStorage({ path });
  await storage.open(IDENTITY);
}

describe("under the rules of Windows", () => {
  /** From now on, no directory can be opened, and no open file can be replaced. The lock stays that of this system. */
  beforeEach(async () => {
    await storage.open(IDENTITY);
    Object.defineProperty(process, "platform", { value: "win32" });
    const handles: [inode: number, handle: promises.FileHandle][] = [];
    jest.spyOn(promises, "open").mockImplementation(async (file, ...rest) => {
      if (existsSync(file) && statSync(file).isDirectory()) throw systemError("EPERM");
      const handle = await open(file, ...rest);
      handles.push([statSync(file).ino, handle]);
      return handle;
    });
    jest.spyOn(promises, "rename").mockImplementation(async (source, target) => {
      const replaced = statSync(target, { throwIfNoEntry: false })?.ino;
      if (handles.some(([inode, { fd }]) => inode === replaced && fd !== -1)) throw systemError("EPERM");
      await rename(source, target);
    });
    await fill();
  });

  it("a snapshot is replaced while it is read, and the log is compacted and extended", async () => {
    const old = await storage.readSnapshot();
    await save(2);
    await storage.compact(2);
    const long = commands(4, 4, 1, 1_500_000);
    await storage.append({ id: 0, hardState: null, truncateAfter: null, entries: long });
    expect([await textOf(old), await textOf(await storage.readSnapshot())]).toEqual(["state 1", "state 2"]);
    assertEntries(await storage.read(4, 4, Infinity), long);
    expect(snapshotFiles()).toEqual(["snapshot"]);
  });

  it("a snapshot is replaced while another program has it open", async () => {
    const scanner = await promises.open(join(path, "snapshot"), "r");
    await save(2).finally(() => scanner.close());
    expect(await textOf(await storage.readSnapshot())).toBe("state 2");
  });
});

it("a crash at any step of replacing an open snapshot leaves the old or the new one", async () => {
  await storage.open(IDENTITY);
  await fill();
  await storage.compact(1);
  const crashes: string[] = [];
  const spy = jest.spyOn(promises, "rename").mockImplementation(async (source, target) => {
    await rename(source, target);
    if (!String(source).includes("snapshot")) return;
    crashes.push(join(root, `crash-${crashes.length}`));
    cpSync(path, defined(crashes.at(-1)), { recursive: true, filter: (file) => !/(lock-.*|\.tmp)$/.test(file) });
  });
  await storage.readSnapshot();
  await save(2);
  spy.mockRestore();
  const found: unknown[] = [];
  for (const crashed of crashes) {
    await reopen(crashed);
    found.push([await textOf(await storage.readSnapshot()), snapshotFiles()]);
  }
  expect(found).toEqual([
    ["state 1", ["snapshot"]],
    ["state 2", ["snapshot"]],
  ]);
});

it("under the rules of macOS, a long path is locked without /proc", async () => {
  if (platform !== "win32") Object.defineProperty(process, "platform", { value: "darwin" });
  jest
    .spyOn(promises, "realpath")
    .mockImplementation((file) =>
      String(file).startsWith("/proc") ? Promise.reject(systemError("ENOENT")) : realpath(file),
    );
  await reopen(join(root, "long".repeat(30)));
  await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow("is in use by");
  await reopen();
});

it("a file system that can neither sync a directory nor tell its free space is usable", async () => {
  jest.spyOn(promises, "statfs").mockRejectedValue(systemError("ENOSYS"));
  jest.spyOn(promises, "open").mockImplementation(async (file, ...rest) => {
    const handle = await open(file, ...rest);
    if (statSync(file).isDirectory()) handle.sync = () => Promise.reject(systemError("EINVAL"));
    return handle;
  });
  await storage.open(IDENTITY);
  await fill();
  await reopen();
  expect([await textOf(await storage.readSnapshot()), storage.space.freeBytes]).toEqual(["state 1", Infinity]);
});

describe("files of the user in the directory", () => {
  beforeEach(() => (path = root));

  it("stay, even if their names begin like those of rxraft", async () => {
    const names = ["lock-codes.csv", "lock-1", "starting-point.md", "snapshot.tmp-1", "snapshot.old-1", "log-1.tmp"];
    for (const name of names) writeFileSync(join(path, name), "mine");
    await reopen();
    await fill();
    await reopen();
    expect(names.filter((name) => readFileSync(join(path, name), "utf8") === "mine")).toEqual(names);
  });

  it.each(["commit", "snapshot"])("are not overwritten if they have the name %s", async (name) => {
    writeFileSync(join(path, name), "mine");
    await expect(reopen()).rejects.toMatchObject({ name: "StorageError" });
    expect(readFileSync(join(path, name), "utf8")).toBe("mine");
  });
});
