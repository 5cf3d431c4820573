import { FORMAT } from "../../../lib/core/versions.js";
import type { openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { KvCluster } from "../../support/kv-cluster.js";

/** A copy of the library that reads only format 1. */
function olderBuild(): typeof openKvServer {
  jest.resetModules();
  jest.doMock("../../../lib/core/versions.js", () => ({
    ...jest.requireActual<object>("../../../lib/core/versions.js"),
    FORMAT: 1,
  }));
  return jest.requireActual<{ openKvServer: typeof openKvServer }>("../../../lib/cli/kv-service/kv-server.js")
    .openKvServer;
}

it("a lock names the member of format 1, and switches to format 2 once that member is upgraded", async () => {
  const cluster = await KvCluster.open("abc", {}, { c: olderBuild() });
  const command = new ClientFixture();
  const advice = async (): Promise<string> => (await command.run("status", [], [cluster.url()])).notes.join();
  /** Any member may lead, and a leader needs a moment to hear the versions of all. */
  const adviceBecomes = async (text: string): Promise<void> => {
    const giveUpAt = performance.now() + 60_000;
    let last = await advice();
    while (!last.includes(text) && performance.now() < giveUpAt) last = await advice();
    expect(last).toContain(text);
  };
  try {
    await adviceBecomes("format 1 of rxraft. Not upgraded yet, or silent: c.");
    const store = await cluster.connect();
    await expect(store.tryLock("l", { timeoutMs: 2000 })).rejects.toThrow(
      "needs format 2 of rxraft on every member, but c did not report it",
    );

    await cluster.server("c").stop();
    await cluster.start("c");
    // The failed call is still withdrawing its claim, and that must not raise the format.
    await adviceBecomes(`format 1 of rxraft. Every member reads format ${FORMAT}; run \`rxraft upgrade\``);
    expect((await store.lock("l")).held).toBe(true);
    expect(cluster.server().node.metrics.value.versions?.agreed.format).toBe(2);
    expect((await command.run("upgrade", [], [cluster.url()])).out).toBe(`the cluster uses format ${FORMAT}\n`);
  } finally {
    command.close();
    await cluster.close();
  }
});
