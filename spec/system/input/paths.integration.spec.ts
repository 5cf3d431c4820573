import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import os from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { ConfigError, openReplicated, type ReplicatedStore } from "../../../lib/index.js";
import {
  checkBackup,
  recoverAddresses,
  recoverLostMajority,
  restoreBackup,
  saveBackup,
} from "../../../lib/ops/recovery/index.js";
import { userPath } from "../../../lib/node/storage/user-path.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import "../../support/without-disk-threads.js";

const repository = process.cwd();
const peers = { a: "127.0.0.1:0" };
let home: string;
let work: string;
let warn: jest.SpyInstance;
beforeEach(() => {
  [home, work] = [temporaryDirectory(), temporaryDirectory()];
  process.chdir(work);
  jest.spyOn(os, "homedir").mockReturnValue(home);
  warn = jest.spyOn(process, "emitWarning").mockReturnValue();
});
afterEach(() => {
  jest.restoreAllMocks();
  process.chdir(repository);
  for (const folder of [home, work]) rmSync(folder, { recursive: true });
});

function open(dataDir: string): Promise<ReplicatedStore<number, number>> {
  const times = {
    electionTimeoutMinMs: 20,
    electionTimeoutMaxMs: 40,
    heartbeatIntervalMs: 5,
    requestTimeoutMs: 600_000,
  };
  const node = { id: "a", peers, dataDir, isolate: false, ...times };
  return openReplicated({ node, reducer: (sum, by: number) => sum + by, initial: 0 });
}

it("~ is the home directory in every path", async () => {
  await using store = await open("~/raft");
  await store.dispatch(5);
  const info = await saveBackup(store, "~/backup");
  await store.stop();
  expect(await checkBackup("~/backup")).toEqual(info);
  await restoreBackup("~/backup", { id: "a", peers, dataDir: "~/restored" });
  await recoverAddresses("~/raft", { a: "127.0.0.1:1" });
  await recoverLostMajority("~/raft");
  expect([readdirSync(home).sort(), readdirSync(work)]).toEqual([["backup", "raft", "restored"], []]);
  expect(warn).not.toHaveBeenCalled();
});

it("data in a folder that is named ~ still opens, with one warning", async () => {
  await using first = await open("raft");
  await first.dispatch(5);
  await first.stop();
  mkdirSync("~");
  renameSync("raft", join("~", "raft"));

  await using again = await open("~/raft");
  expect(await again.read()).toBe(5);
  expect(existsSync(join(home, "raft"))).toBe(false);
  expect(warn.mock.calls).toEqual([
    [expect.stringContaining('dataDir "~/raft" is taken literally'), expect.anything()],
  ]);
});

describe.each(["$HOME/raft", "%APPDATA%\\raft", "~alice/raft", "file:///raft"])("the directory %s", (path) => {
  it("is refused while it is new or empty, before anything is written", async () => {
    await expect(open(path)).rejects.toThrow(ConfigError);
    expect(readdirSync(work)).toEqual([]);
    mkdirSync(path, { recursive: true });
    await expect(open(path)).rejects.toThrow(/dataDir.*a full path.*begin it with \.\//);
    expect(readdirSync(path)).toEqual([]);
  });

  it("is taken literally after ./, and then opens without it, with a warning", async () => {
    const first = await open(`./${path}`);
    await first.dispatch(5).finally(() => first.stop());
    expect(warn).not.toHaveBeenCalled();
    await using again = await open(path);
    expect(await again.read()).toBe(5);
    expect(warn).toHaveBeenCalledTimes(1);
  });
});

it("the warning about a path escapes its control characters", () => {
  mkdirSync("$HOME/\u001b[2J/state", { recursive: true });
  userPath("dataDir", "$HOME/\u001b[2J");
  expect(warn).toHaveBeenCalledWith(expect.stringMatching(/^\P{Cc}+$/u), expect.anything());
});

it("other paths stay as they are", () => {
  for (const path of ["./~/raft", "~raft", "data/~", " a "]) expect(userPath("dataDir", path)).toBe(path);
  expect(userPath("file", pathToFileURL(work))).toBe(work);
  expect(warn).not.toHaveBeenCalled();
});

it("on Windows, ~\\ is the home directory too", () => {
  const { platform } = process;
  Object.defineProperty(process, "platform", { value: "win32" });
  try {
    expect(userPath("dataDir", "~\\raft")).toBe(join(home, "\\raft"));
  } finally {
    Object.defineProperty(process, "platform", { value: platform });
  }
});
