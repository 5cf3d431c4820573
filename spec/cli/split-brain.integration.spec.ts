import { rmSync } from "node:fs";
import { runCheckingHistories } from "../../lib/cli/split-brain.js";
import { waitFor } from "../../lib/index.js";
import { restoreBackup, saveBackup } from "../../lib/ops/recovery/index.js";
import { ClientFixture } from "../support/client-fixture.js";
import { defined } from "../support/defined.js";
import { KvCluster } from "../support/kv-cluster.js";
import { TwoClusters } from "../support/two-clusters.js";

let fixture: ClientFixture;
beforeEach(() => {
  fixture = new ClientFixture();
  fixture.execute = runCheckingHistories;
  // No request runs out of time on a slow machine.
  const send = fixture.http.send.bind(fixture.http);
  fixture.http.send = (method, url, call) => send(method, url, { ...call, timeoutMs: Infinity });
});
afterEach(() => fixture.close());

const warningsIn = ({ notes }: { readonly notes: readonly string[] }) =>
  notes.filter((note) => /^(Warning|Critical)/.test(note));

describe("a member that is restored beside the running cluster", () => {
  let cluster: KvCluster;
  const at = (ids: string) => ids.split("").map((id) => cluster.url(id));

  beforeAll(async () => {
    cluster = await KvCluster.open("abc");
    const backup = cluster.pathOf("backup");
    await saveBackup(cluster.server().node, backup);
    await cluster.server().stop();
    rmSync(cluster.pathOf("a"), { recursive: true });
    await restoreBackup(backup, { id: "a", clusterId: "c", peers: cluster.peers, dataDir: cluster.pathOf("a") });
    await cluster.start("a");
    await waitFor(cluster.server().node, ({ foreignPeers }) => foreignPeers?.length === 2);
    for (const id of "bc")
      await waitFor(cluster.server(id).node, ({ leaderId }) => leaderId === "b" || leaderId === "c");
  });
  afterAll(() => cluster.close());

  it.each(["status", "member list", "list"])("`%s` says so once, also with --json", async (name) => {
    expect(warningsIn(await fixture.run(name, [], at("abc"), { json: true }))).toEqual([
      expect.stringMatching(/2 different histories \(a at \S+; against b at \S+, c at /),
    ]);
    expect(warningsIn(await fixture.run(name, [], at("a")))).toEqual([expect.stringContaining("still runs on b, c")]);
  });

  it("`status` measures the lag within each history", async () => {
    const rows = JSON.parse((await fixture.run("status", [], at("abc"), { json: true })).out) as { lag: number }[];
    expect(rows.map(({ lag }) => lag < 1_000)).toEqual([true, true, true]);
  });

  it.each(["abc", "ab", "ca"])("`backup` at %s saves the majority's history", async (ids) => {
    const result = await fixture.run("backup", ["-"], at(ids));
    expect(result.notes).toContainEqual(expect.stringMatching(/from [bc],/));
    expect([result.code, warningsIn(result)]).toEqual([0, [expect.stringContaining("has the majority")]]);
  });

  it("`backup` saves the restored member only if it may be stale", async () => {
    expect(await fixture.run("backup", ["-"], at("a"))).toMatchObject({
      code: 1,
      error: expect.stringContaining("new history"),
    });
    expect(fixture.delivered).toEqual([]);
    const result = await fixture.run("backup", ["-"], at("a"), { consistency: "stale" });
    expect([result.code, warningsIn(result)]).toEqual([0, [expect.stringContaining("new history")]]);
  });
});

describe("two whole clusters with the same ids", () => {
  let clusters: TwoClusters;
  const at = (...names: string[]) => names.map((name) => defined(clusters.urls.get(name)));
  beforeAll(async () => (clusters = await TwoClusters.open()));
  afterAll(() => clusters.close());

  it("`status` warns, and `backup` refuses", async () => {
    const split: unknown = expect.stringContaining("2 different histories");
    expect(warningsIn(await fixture.run("status", [], at("b", "tunnel")))).toEqual([
      expect.stringContaining("(twoClusters)"),
      split,
    ]);
    expect((await fixture.run("status", [], at("b", "tunnel"), { check: true })).code).toBe(1);
    expect(await fixture.run("backup", ["-"], at("b", "tunnel"))).toMatchObject({ code: 1, error: split });
    expect(fixture.delivered).toEqual([]);
  });

  it.each(["status", "member list", "backup"])("`%s` at the members of one of them has no warning", async (name) => {
    const result = await fixture.run(name, ["-"], at("a", "b", "c"));
    expect([result.code, warningsIn(result)]).toEqual([0, []]);
  });
});
