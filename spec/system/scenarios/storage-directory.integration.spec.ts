import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { StorageError } from "../../../lib/base/errors.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { bytesOf, commands, IDENTITY, Store } from "../../../lib/testing/storage-fixture.js";
import { Child } from "../../support/child.js";
import { fileFixture, temporaryDirectory } from "../../support/file-fixture.js";
import { long } from "../../support/long.js";
import { transpile, type Transpiled } from "../../support/transpile.js";

const HOLD = "spec/node/storage/children/hold.ts";
let scripts: Transpiled;
const directories: string[] = [];

beforeAll(() => {
  scripts = transpile([HOLD]);
});
afterAll(() => {
  scripts.dispose();
  for (const path of directories) rmSync(path, { recursive: true, force: true });
});

function directory(): string {
  const made = temporaryDirectory();
  directories.push(made);
  return made;
}

describe("data directories", () => {
  long(it)("S66 a second process can't open a data directory until the first process has ended", async () => {
    const path = directory();
    const first = Child.node(scripts.file(HOLD), path);
    await first.printed(1);
    const second = await Child.node(scripts.file(HOLD), path).ended;
    expect(second.lines[0]).toContain(`is in use by process ${first.process.pid}`);
    expect(second.lines[0]).toMatch(/stop that process first.*rxraft sql.*Only another member/);
    await expect(new FileStorage({ path }).open({ clusterId: "hold", nodeId: "a" })).rejects.toThrow(StorageError);
    await first.kill();
    const third = Child.node(scripts.file(HOLD), path);
    await third.printed(1);
    expect(third.lines).toEqual(["open"]);
    third.process.stdin.end();
    expect((await third.ended).lines).toEqual(["open", "closed"]);
    expect(readdirSync(path).filter((name) => name.startsWith("lock-") || name.startsWith("starting-"))).toEqual([]);
  });

  long(it)(
    "S66 at most one of many storages can open a directory at the same time, even if dead processes left lock files there",
    async () => {
      const path = directory();
      for (let round = 0; round < 5; round++) {
        const dead = Child.node(scripts.file(HOLD), path);
        await dead.printed(1);
        await dead.kill();
        const storages = Array.from({ length: 8 }, () => new FileStorage({ path }));
        const outcomes = await Promise.allSettled(
          storages.map((storage) => storage.open({ clusterId: "hold", nodeId: "a" })),
        );
        expect(outcomes.filter((outcome) => outcome.status === "fulfilled").length).toBeLessThanOrEqual(1);
        await Promise.all(storages.map((storage) => storage.close()));
      }
    },
  );

  it("S66 a directory is locked even if its path is too long for the name of a socket", async () => {
    const path = join(directory(), "x".repeat(100), "y".repeat(100));
    const storage = new FileStorage({ path });
    await storage.open(IDENTITY);
    await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow("is in use by process");
    await storage.close();
    const next = new FileStorage({ path });
    await next.open(IDENTITY);
    await next.close();
  });

  it("S67 the directory of another node or cluster is refused with an error that names both ids", async () => {
    const path = directory();
    const storage = new FileStorage({ path });
    await storage.open({ clusterId: "shop", nodeId: "a" });
    await storage.close();
    await expect(new FileStorage({ path }).open({ clusterId: "shop", nodeId: "b" })).rejects.toThrow(
      "belongs to nodeId a, not b",
    );
    await expect(new FileStorage({ path }).open({ clusterId: "bank", nodeId: "a" })).rejects.toThrow(
      "belongs to clusterId shop, not bank",
    );
  });

  it("S67 a directory with a log, but without the file that names its owner, is refused", async () => {
    const path = directory();
    const storage = new FileStorage({ path });
    await storage.open(IDENTITY);
    await storage.append({ id: 1, hardState: { term: 1, votedFor: null }, truncateAfter: null, entries: [] });
    await storage.close();
    rmSync(join(path, "rxraft.json"));
    await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow("no rxraft.json");
  });

  it("S68 a directory with only a snapshot is refused", async () => {
    const fixture = fileFixture();
    const store = new Store(fixture);
    await store.open();
    await store.write({ entries: commands(1, 9, 1) });
    await store.save(5, 1, bytesOf(10, 1));
    await store.storage.close();
    for (const name of readdirSync(fixture.path)) if (name !== "snapshot") rmSync(join(fixture.path, name));
    await expect(new FileStorage({ path: fixture.path }).open(IDENTITY)).rejects.toThrow("no rxraft.json");
    await fixture.dispose();
  });

  it("S68 a directory of another version is refused with an error that says how to upgrade", async () => {
    const path = directory();
    const storage = new FileStorage({ path });
    await storage.open(IDENTITY);
    await storage.close();
    const file = join(path, "rxraft.json");
    const content = readFileSync(file, "utf8");
    writeFileSync(file, content.replace('"formatVersion": 3', '"formatVersion": 5'));
    await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow(/version 5.*newer rxraft.*upgrade rxraft/);
    writeFileSync(file, content.replace('"formatVersion": 3', '"formatVersion": 1'));
    await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow(
      /version 1.*older rxraft: go back to that version and keep this directory. To upgrade, start a new cluster/,
    );
    writeFileSync(file, content);
    const again = new FileStorage({ path });
    await again.open(IDENTITY);
    await again.close();
  });
});
