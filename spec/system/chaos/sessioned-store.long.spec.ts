import { createRaftNode, MemoryNetwork, MemoryStorage, waitFor } from "../../../lib/index.js";
import type { KvNode, KvStateMachine } from "../../../lib/cli/kv-service/kv-server.js";
import { SessionedStore, SessionHost } from "./sessions.js";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

describe("the store with sessions", () => {
  it("applies a session's command once, even if the log has it twice, and a plain command each time", async () => {
    const store = new SessionedStore();
    await store.reset();
    const put = { type: "put", key: "a", value: bytes("1"), expect: "absent" } as const;
    const command = { type: "command", session: 1, sequence: 1, ackedThrough: 0, wallTime: 1, command: put } as const;
    const results = await store.apply(
      [{ type: "openSession", wallTime: 1 } as const, command, command, put].map((each, i) => ({
        index: i + 1,
        term: 1,
        command: each,
      })),
    );
    const first = { type: "applied", index: 2, term: 1, value: { type: "stored", revision: 2, created: true } };
    expect(results.slice(1)).toEqual([first, first, { type: "conflict", revision: 2 }]);
  });

  it("accepts writes through a node's session, which is opened at the first write", async () => {
    const machine = new SessionedStore() as unknown as KvStateMachine;
    const node: KvNode = createRaftNode({
      id: "a",
      peers: { a: "" },
      storage: new MemoryStorage(),
      transport: new MemoryNetwork().transport(),
      stateMachine: machine,
    });
    await node.start();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    const host = new SessionHost(node);
    const stored = await host.write({ type: "put", key: "a", value: "1", expect: "absent" });
    expect(stored).toMatchObject({ answer: { type: "answered", reply: { type: "stored", created: true } }, resent: 0 });
    expect(await host.write({ type: "put", key: "a", value: "2", expect: "absent" })).toMatchObject({
      answer: { reply: { type: "conflict" } },
    });
    expect(await host.write({ type: "delete", key: "a", value: "" })).toMatchObject({
      answer: { reply: { type: "deleted", existed: true } },
    });
    await node.stop();
    expect(await host.write({ type: "delete", key: "a", value: "" })).toMatchObject({
      answer: { type: "refused", why: "session: StoppedError" },
    });
  });
});
