import { execFileSync } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { Readable } from "node:stream";
import { waitFor } from "../../lib/index.js";
import { relayBackup } from "../../lib/ops/recovery/backup.js";
import { checkBackup, restoreBackup, saveBackup } from "../../lib/ops/recovery/index.js";
import { Child } from "../support/child.js";
import { ClientFixture } from "../support/client-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { KvCluster } from "../support/kv-cluster.js";
import { long } from "../support/long.js";
import { describeOnPosix } from "../support/platform.js";
import { RxraftCommand } from "../support/rxraft-command.js";

let cluster: KvCluster;
let fixture: ClientFixture;
let root: string;
let whole: Buffer;

beforeAll(async () => {
  cluster = await KvCluster.open("a");
  await fetch(`${cluster.url()}/kv/day`, { method: "PUT", body: "monday" });
  whole = Buffer.from(await (await fetch(`${cluster.url()}/backup`, { method: "POST" })).arrayBuffer());
});
afterAll(() => cluster.close());
beforeEach(() => {
  fixture = new ClientFixture();
  root = temporaryDirectory();
});
afterEach(() => {
  fixture.close();
  fs.rmSync(root, { recursive: true });
});

function stored(chunks: readonly Uint8Array[]): string {
  fs.writeFileSync(join(root, "stored"), Buffer.concat(chunks));
  return join(root, "stored");
}

describe("a backup to standard output", () => {
  it("has nothing but the backup", async () => {
    const result = await fixture.run("backup", ["-"], [cluster.url()]);
    expect(result).toMatchObject({ code: 0, out: "", notes: [expect.stringContaining("from a"), expect.anything()] });
    expect((await checkBackup(stored(fixture.delivered))).bytes).toBeGreaterThan(0);
  });

  it("is refused on a terminal, and with --json", async () => {
    expect(await fixture.run("backup", ["-"], [cluster.url()], { json: true })).toMatchObject({ code: 2 });
    fixture.isTerminal = true;
    expect(await fixture.run("backup", ["-"], [cluster.url()])).toMatchObject({ code: 2 });
    expect(fixture.delivered).toEqual([]);
  });

  it("fails if a proxy ends the download early without an error, and restore refuses what was written", async () => {
    const proxy = createServer(({ method, url = "" }, reply) => {
      if (method === "POST") reply.end(whole.subarray(0, -40));
      else void fetch(cluster.url() + url).then(async (answer) => reply.end(await answer.text()));
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    const result = await fixture.run("backup", ["-"], [`127.0.0.1:${(proxy.address() as AddressInfo).port}`]);
    proxy.close().closeAllConnections();
    expect(result).toMatchObject({ code: 1, error: expect.stringMatching(/incomplete.*has ended early/) });
    const node = { id: "a", peers: { a: "127.0.0.1:1" }, dataDir: join(root, "data") };
    await expect(restoreBackup(stored(fixture.delivered), node)).rejects.toMatchObject({
      name: "StorageError",
      message: expect.stringContaining("damaged or incomplete"),
    });
  });

  it("passes in chunks of any size, but never gets its checksum if it is cut, changed or too long", async () => {
    const written: Uint8Array[] = [];
    const relay = (...chunks: Uint8Array[]): Promise<unknown> => {
      written.length = 0;
      return relayBackup(Readable.from(chunks), (bytes) => Promise.resolve(void written.push(bytes)));
    };
    await relay(...Array.from(whole, (byte) => Uint8Array.of(byte)));
    expect(Buffer.concat(written)).toEqual(whole);

    const cut = Array.from(whole.keys(), (length) => whole.subarray(0, length));
    const changed = whole.map((byte, at) => (at === whole.length - 33 ? byte ^ 1 : byte));
    for (const broken of [...cut, changed, Buffer.concat([whole, Buffer.of(0)])]) {
      await expect(relay(broken)).rejects.toMatchObject({ name: "StorageError" });
      expect(Buffer.concat(written).length).toBeLessThanOrEqual(whole.length - 32);
    }
  });
});

describe("the time of the last backup", () => {
  const timeOf = (): number | undefined => cluster.server().node.metrics.value.application?.lastBackupTime;

  it("is that of a saved backup, in the metrics and for Prometheus; a failed backup leaves it", async () => {
    const { node } = cluster.server();
    const time = Date.parse((await saveBackup(node, join(root, "backup"))).takenAt);
    await waitFor(node, () => timeOf() === time);
    await expect(saveBackup(node, join(root, "missing", "backup"))).rejects.toMatchObject({ name: "StorageError" });
    const text = await (await fetch(`${cluster.url()}/metrics`)).text();
    expect(text).toContain(`rxraft_backup_last_timestamp_seconds{node_id="a"} ${time / 1000}\n`);
  });

  it("follows a download", async () => {
    const before = timeOf();
    await fixture.run("backup", ["-"], [cluster.url()]);
    await waitFor(cluster.server().node, () => timeOf() !== before);
    expect(timeOf()).toBeGreaterThan(before ?? 0);
  });
});

describeOnPosix("the target of a backup", () => {
  it.each(["exists", "does not exist yet"])("may be a link to a file that %s", async (state) => {
    const [link, file] = [join(root, "link"), join(root, "file")];
    if (state === "exists") fs.writeFileSync(file, "old");
    fs.symlinkSync("file", link);
    const info = await saveBackup(cluster.server().node, link);
    expect([fs.readlinkSync(link), await checkBackup(file)]).toEqual(["file", info]);
  });

  it("is no named pipe, and neither is the source of a restore", async () => {
    const pipe = join(root, "pipe");
    execFileSync("mkfifo", [pipe]);
    const result = await fixture.run("backup", [pipe], [cluster.url()]);
    expect(result).toMatchObject({ code: 1, error: expect.stringContaining("rxraft backup -") });
    expect(fs.lstatSync(pipe).isFIFO()).toBe(true);
    await expect(checkBackup(pipe)).rejects.toMatchObject({
      name: "StorageError",
      message: expect.stringContaining("is a pipe"),
    });
  });
});

describeOnPosix("the command as a process", () => {
  let command: RxraftCommand;
  beforeAll(() => (command = new RxraftCommand()));
  afterAll(() => command.dispose());

  function shell(line: string): Child {
    const script = `#!/bin/sh\nexec "${process.execPath}" "${command.script}" "$@"\n`;
    fs.writeFileSync(join(root, "rxraft"), script, { mode: 0o755 });
    const env = { ...process.env, PATH: `${root}:${process.env["PATH"] ?? ""}`, RXRAFT_ENDPOINT: cluster.url() };
    return new Child("sh", ["-c", line], { cwd: root, env });
  }

  it.each(["| cat >", ">"])("writes a backup with - %s file", async (redirection) => {
    expect(await shell(`rxraft backup - ${redirection} file`).ended).toMatchObject({ code: 0 });
    expect((await checkBackup(join(root, "file"))).bytes).toBeGreaterThan(0);
  });

  long(it)("fails if the reader of its output has gone", async () => {
    const child = shell("read go; rxraft backup -");
    await once(child.process.stdout.destroy(), "close");
    child.process.stdin.end("\n");
    expect(await child.ended).toMatchObject({ code: 1, stderr: expect.stringContaining("the backup is incomplete") });
  });

  long(it)("in the nightly script keeps the newest backups, and deletes none after a failure", async () => {
    const script = join(__dirname, "../../examples/deployment/nightly-backup.sh");
    const old = ["nightly-20200101T000000Z.backup", "nightly-20200102T000000Z.backup", "other.backup"];
    const folder = join(root, "my backups");
    fs.mkdirSync(folder);
    for (const name of old) fs.writeFileSync(join(folder, name), "");

    expect(await shell(`RXRAFT_ENDPOINT=wrong sh "${script}" "my backups" 1`).ended).toMatchObject({ code: 2 });
    expect(fs.readdirSync(folder).sort()).toEqual(old);

    expect(await shell(`sh "${script}" "my backups" 2`).ended).toMatchObject({ code: 0 });
    const [kept, newest = "", other] = fs.readdirSync(folder).sort();
    expect([kept, other]).toEqual(old.slice(1));
    expect((await checkBackup(join(folder, newest))).bytes).toBeGreaterThan(0);
  });
});

it.each(["saveBackup", "rxraft backup"])("restore points out that a file of %s has another cluster id", async (way) => {
  const file = stored([whole]);
  if (way === "saveBackup") await saveBackup(cluster.server().node, file);
  const statements: string[] = [];
  const confirm = (statement: string): boolean => (statements.push(statement), false);
  const options = { id: "a", peers: { a: "127.0.0.1:0" }, dataDir: join(root, "new"), confirm };
  await restoreBackup(file, options);
  await restoreBackup(file, { ...options, clusterId: "c" });
  expect(statements).toEqual([
    expect.stringContaining('comes from the cluster "c", but the new clusterId is "rxraft"'),
    expect.stringContaining('The clusterId stays "c"'),
  ]);
});
