import type { openKvServer } from "../../lib/server/kv-server.js";
import { ClientFixture } from "../support/client-fixture.js";
import { eventually } from "../support/http-fixture.js";
import { KvCluster } from "../support/kv-cluster.js";

/** A copy of the library that reads only format 1. */
function olderBuild(): typeof openKvServer {
  jest.resetModules();
  jest.doMock("../../lib/core/versions.js", () => ({
    ...jest.requireActual<object>("../../lib/core/versions.js"),
    FORMAT: 1,
  }));
  return jest.requireActual<{ openKvServer: typeof openKvServer }>("../../lib/server/kv-server.js").openKvServer;
}

it("a lock names the member of format 1, and switches to format 2 once that member is upgraded", async () => {
  const cluster = await KvCluster.open("abc", {}, { c: olderBuild() });
  const command = new ClientFixture();
  const versions = (id = "a") => cluster.server(id).node.metrics.value.versions;
  const advice = async (): Promise<string> => (await command.run("status", [], [cluster.url()])).notes.join();
  try {
    await command.run("transfer", [], [cluster.url()], { to: "a" });
    await eventually(() => versions().heldBackBy.join() === "c");
    const store = await cluster.connect();
    await expect(store.tryLock("l", { timeoutMs: 2000 })).rejects.toThrow(
      "needs format 2 of rxraft on every member, but c did not report it",
    );
    expect(await advice()).toContain("format 1 of rxraft. Not upgraded yet, or silent: c.");

    await cluster.server("c").stop();
    await cluster.start("c");
    await eventually(() => versions().heldBackBy.length === 0);
    expect(await advice()).toContain("Every member reads format 2; run `rxraft upgrade`");
    expect((await store.lock("l")).held).toBe(true);
    expect([versions().agreed.format, await advice()]).toEqual([2, ""]);
    expect((await command.run("upgrade", [], [cluster.url()])).out).toBe("the cluster uses format 2\n");
  } finally {
    command.close();
    await cluster.close();
  }
});
