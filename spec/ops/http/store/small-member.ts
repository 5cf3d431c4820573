/** A member with the default limits, for a small heap. Each token is a user. `/memory` says what it holds, in MiB. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { openReplicated } from "../../../../lib/index.js";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { MemoryStorage } from "../../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../../lib/node/transport/memory.js";

const RESULT = "r".repeat(200_000);
const VIEW = "v".repeat(3_500_000);

async function main(): Promise<void> {
  const store = await openReplicated({
    node: { id: "a", peers: { a: "" }, storage: new MemoryStorage(), transport: new MemoryNetwork().transport() },
    reducer(count: number, action: unknown) {
      if (typeof action === "string" && action.length > 100) throw new Error(`unknown action ${action}`);
      return count + 1;
    },
    initial: 0,
    result: (count, action) => (action === "large" ? RESULT : count),
  });
  // The action "slow" keeps the later ones of its client waiting, decoded, until their time limit.
  const allow = (action: unknown) => action !== "slow" || new Promise<boolean>(() => undefined);
  const handler = storeHandler(store, {
    authorize: ({ headers }) => ({ user: String(headers.authorization), view: () => [VIEW], allow, locks: true }),
  });
  const server = createServer((request, response) => {
    if (request.url !== "/memory") return handler(request, response);
    for (let i = 0; i < 2; i += 1) globalThis.gc?.(); // the second waits until the first has freed its buffers
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    response.end(JSON.stringify({ heap: heapUsed / 2 ** 20, all: (heapUsed + arrayBuffers) / 2 ** 20 }));
  });
  server.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`));
}

void main();
