import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Committed } from "../../../lib/base/ports.js";
import type { Compared } from "../../../lib/events/internals.js";
import { DivergedError, waitFor } from "../../../lib/index.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { type KvCommand, KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import { openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { KvCluster } from "../../support/kv-cluster.js";
import { long } from "../../support/long.js";

/** What c makes of a put, by the first byte of its value. */
const [KEPT, CHANGED, LOST] = [1, 2, 3];

class FaultyMachine extends KvMachine {
  override apply(batch: readonly Committed<never>[]): never[] {
    const distort = (command: KvCommand): KvCommand => {
      if (command.type !== "put" || command.value[0] === KEPT) return command;
      return command.value[0] === LOST ? { type: "delete", key: command.key } : { ...command, value: Uint8Array.of(9) };
    };
    return super.apply(batch.map((entry) => ({ ...entry, command: distort(entry.command) }))) as never[];
  }
}

const openFaulty: typeof openKvServer = (options, http) =>
  openKvServer({ ...options, stateMachine: new FaultyMachine() }, http);

it("a backup that no majority confirms overwrites no earlier one, but goes to a new file", async () => {
  jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const [command, cluster] = [new ClientFixture(), await KvCluster.open("ac", {}, { c: openFaulty })];
  const folder = await mkdtemp(join(tmpdir(), "rxraft-backup-"));
  const [good, later] = [join(folder, "good.backup"), join(folder, "later.backup")];
  const backUp = (file: string) => command.run("backup", [file], [cluster.url("a")], { yes: true });
  try {
    const { node } = cluster.server("a");
    await node.propose({ type: "put", key: "K", value: Uint8Array.of(KEPT) });
    await saveBackup(node, good);
    expect((await backUp(good)).code).toBe(0);
    const before = await readFile(good);

    await node.propose({ type: "put", key: "K", value: Uint8Array.of(CHANGED) });
    for (const id of "ac") await waitFor(cluster.server(id).node, (m) => m.comparison?.verdict === "differ");
    await expect(saveBackup(node, good)).rejects.toThrow(DivergedError);
    const error = expect.stringMatching(/good.backup was not replaced.*no majority confirms/) as string;
    expect(await backUp(good)).toMatchObject({ code: 1, error });
    expect(await readFile(good)).toEqual(before);
    expect((await backUp(later)).code).toBe(0);
  } finally {
    command.close();
    await cluster.close();
    await rm(folder, { recursive: true });
    jest.restoreAllMocks();
  }
});

describe("the key-value service with 2,500 keys, which are several pages", () => {
  const command = new ClientFixture();
  let cluster: KvCluster;
  const put = (key: string, byte: number): KvCommand => ({ type: "put", key, value: Uint8Array.of(byte) });
  const propose = (each: KvCommand) => cluster.server("a").node.propose(each);
  const compare = async () => {
    const { code, out } = await command.run("compare", [], [cluster.url("c")], { json: true });
    return { code, ...(JSON.parse(out) as Compared) };
  };

  beforeAll(async () => {
    jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    cluster = await KvCluster.open("abc", {}, { c: openFaulty });
    // If c led, it would hand over in the middle of a test.
    const { node } = cluster.server("a");
    const { leaderId } = await waitFor(node, (m) => m.leaderId !== null);
    if (leaderId !== "a") await node.transferLeadership("a");
    await waitFor(node, (m) => m.leadership?.established === true);
    for (let start = 1000; start < 3500; start += 500)
      await cluster.server("a").node.proposeBatch(Array.from({ length: 500 }, (_, i) => put(`K${start + i}`, KEPT)));
  });
  afterAll(async () => {
    command.close();
    await cluster.close();
    jest.restoreAllMocks();
  });

  long(it)("finds a difference on the last page by itself, and sees it go", async () => {
    await propose(put("K3400", CHANGED));
    for (const id of "abc") {
      const { comparison } = await waitFor(cluster.server(id).node, (m) => m.comparison?.outvoted.length === 1);
      expect(comparison).toMatchObject({ difference: { path: "state.K3400.value" }, outvoted: ["c"] });
    }
    const { index } = await propose(put("K3400", KEPT));
    const { comparison } = await waitFor(cluster.server("c").node, (m) => (m.comparison?.equalIndex ?? 0) >= index);
    expect(comparison).toMatchObject({ verdict: "equal", difference: null, outvoted: [] });
  });

  it("takes a backup from another member than the outvoted one, which gives its own only on request", async () => {
    await propose(put("K1000", CHANGED));
    const { node } = cluster.server("c");
    await compare();
    await waitFor(node, (m) => m.comparison?.outvoted.length === 1);
    const folder = await mkdtemp(join(tmpdir(), "rxraft-backup-"));
    try {
      const file = join(folder, "x.backup");
      const { code, out } = await command.run("backup", [file], [cluster.url("c")], { json: true });
      expect([code, JSON.parse(out)]).toMatchObject([0, { node: expect.stringMatching(/^[ab]$/) }]);
      await expect(saveBackup(node, file, { consistency: "stale" })).rejects.toThrow(DivergedError);
    } finally {
      await rm(folder, { recursive: true });
    }
    const backUp = (query: string) => fetch(`${cluster.url("c")}/backup${query}`, { method: "POST" });
    const [refused, stale] = [await backUp(""), await backUp("?consistency=stale")];
    expect([refused.status, await refused.text()]).toEqual([503, expect.stringContaining("consistency=stale")]);
    expect([stale.status, (await stale.arrayBuffer()).byteLength > 2_500]).toEqual([200, true]);
    expect((await fetch(`${cluster.url("c")}/kv/K1000?consistency=stale`)).status).toBe(503);
    const watch = await fetch(`${cluster.url("c")}/kv?watch`);
    expect([watch.status, await watch.text()]).toEqual([503, expect.stringContaining("diverged")]);
    await propose(put("K1000", KEPT));
  });

  it("shows a value that is text as text", async () => {
    await propose({ type: "put", key: "K1000", value: new TextEncoder().encode("grün") });
    expect((await compare()).values).toEqual({ a: 'bytes "grün"', c: "bytes 09" });
    await propose(put("K1000", KEPT));
  });

  it.each([
    ["K1000", "state.K1000"],
    ["K1999", "state.K1999"],
    ["K2000", "state.K2000"],
    ["K3499", "state.K3499"],
    ["__proto__", "state.__proto__"],
    ["constructor", "state.constructor"],
    ["a.b", 'state["a.b"]'],
    ["7", "state.7"],
    ["schlüssel/🔑", 'state["schlüssel/🔑"]'],
  ])("names the key %s, if its value differs or a member lacks it", async (key, path) => {
    const groups = [["a", "b"], ["c"]];
    await propose(put(key, CHANGED));
    expect(await compare()).toMatchObject({
      code: 5,
      comparison: { difference: { path: `${path}.value`, groups } },
      values: { a: "bytes 02", c: "bytes 09" },
    });
    await propose(put(key, LOST));
    expect(await compare()).toMatchObject({
      code: 5,
      comparison: { difference: { path, groups } },
      values: { a: expect.stringContaining("bytes 03"), c: "undefined" },
    });
    await propose(key.startsWith("K") ? put(key, KEPT) : { type: "delete", key });
    expect(await compare()).toMatchObject({ code: 0, comparison: { verdict: "equal" } });
  });

  long(it)("names the key that a member lacks, even among keys with the same beginning", async () => {
    const keys = Array.from({ length: 1500 }, (_, i) => `A/${1000 + i}`);
    await cluster.server("a").node.proposeBatch(keys.map((key) => put(key, KEPT)));
    const paths = [];
    for (const key of keys.slice(0, 8)) {
      await propose(put(key, LOST));
      paths.push((await compare()).comparison.difference?.path);
      await propose(put(key, KEPT));
    }
    expect(paths).toEqual(keys.slice(0, 8).map((key) => `state.${key}`));
  });
});
