import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { createRaftNode, MemoryNetwork, MemoryStorage, OverloadedError, waitFor } from "../../lib/index.js";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

describe("a command that an overloaded leader refuses", () => {
  it("is not kept in memory by the accepted commands of its batch", async () => {
    const decoded: WeakRef<Uint8Array>[] = [];
    await using node = createRaftNode<Uint8Array, null>({
      id: "a",
      peers: { a: "" },
      storage: new MemoryStorage(),
      transport: new MemoryNetwork().transport(),
      commandCodec: {
        encode: (bytes) => bytes,
        decode(bytes) {
          if (bytes.length > 1) decoded.push(new WeakRef(bytes)); // the node's own copy of the large command
          return bytes;
        },
      },
      maxUncommittedBytes: 1000,
      stateMachine: {
        reset: () => undefined,
        apply: (batch) => batch.map(() => null),
        snapshot: async function* () {},
        restore: () => Promise.resolve(),
      },
    });
    await node.start();
    await waitFor(node, ({ role }) => role === "leader");
    const accepted = node.propose(new Uint8Array(1));
    await expect(node.propose(new Uint8Array(10_000))).rejects.toThrow(OverloadedError);
    await accepted;
    await new Promise((resolve) => setImmediate(resolve)); // a WeakRef holds its target until the end of the task
    collectGarbage();
    expect(decoded.map((large) => large.deref())).toEqual([undefined]);
  });
});
