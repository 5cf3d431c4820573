import { rmSync } from "node:fs";
import { until } from "../sqlite/members.js";
import { ClientFixture } from "../support/client-fixture.js";
import { eventually } from "../support/eventually.js";
import { KvCluster } from "../support/kv-cluster.js";
import { catchWarnings } from "../support/warnings.js";

it("`status` names lost files, and `backup` saves the member that has applied the most", async () => {
  using warnings = catchWarnings(/has lost its files/);
  const fixture = new ClientFixture();
  // No request runs out of time on a slow machine.
  const send = fixture.http.send.bind(fixture.http);
  fixture.http.send = (method, url, call) => send(method, url, { ...call, timeoutMs: Infinity });
  const cluster = await KvCluster.open("abc");
  const lose = (id: string): Promise<unknown> => {
    rmSync(cluster.pathOf(`${id}/rxraft.json`));
    return until(cluster.server(id), ({ hasLostFiles }) => hasLostFiles);
  };
  try {
    const endpoints = ["a", "b", "c"].map((id) => cluster.url(id));
    await lose("a");
    await until(cluster.server("b"), ({ leaderId }) => leaderId === "b" || leaderId === "c");
    expect(await fixture.run("put", ["key", "value"], endpoints)).toMatchObject({ code: 0 });
    await Promise.all([lose("b"), lose("c")]);
    await eventually(() => warnings.length === 3);

    expect((await fixture.run("status", [], endpoints)).out).toContain("its files were deleted or replaced");
    const { code, notes } = await fixture.run("backup", ["-"], endpoints, { consistency: "stale" });
    expect([code, notes[0]]).toEqual([0, expect.stringMatching(/from [bc],/)]);
  } finally {
    fixture.close();
    await cluster.close();
  }
});
