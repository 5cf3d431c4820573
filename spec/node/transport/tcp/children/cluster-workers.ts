import cluster from "node:cluster";
import { HttpService } from "../../../../../lib/cli/kv-service/http.js";
import { TcpTransport } from "../../../../../lib/node/transport/tcp.js";
import { FakeKvNode } from "../../../../support/fake-kv-node.js";

/** Two workers of `node:cluster`, one after the other, listen on the same two ports. Prints a line for each attempt. */
if (cluster.isPrimary) {
  const first = cluster.fork({ RAFT: "127.0.0.1:0", HTTP_PORT: "0" });
  first.once("message", ({ raft, httpPort }: { raft: string; httpPort: number }) => {
    const second = cluster.fork({ RAFT: raft, HTTP_PORT: String(httpPort) });
    second.once("message", () => second.kill());
    second.once("exit", () => first.kill());
  });
} else {
  const transport = new TcpTransport({ listen: process.env["RAFT"] ?? "" });
  const service = new HttpService(new FakeKvNode());
  const raft = await attempt("raft", () => transport.start({ clusterId: "test", nodeId: "a" }));
  const http = await attempt("http", () => service.listen("127.0.0.1", Number(process.env["HTTP_PORT"])));
  if (raft === null || http === null) process.exit();
  process.send?.({ raft: transport.address, httpPort: http.port });
}

/** Prints whether `listen` succeeds. Returns null if it fails. */
async function attempt<T>(name: string, listen: () => Promise<T>): Promise<T | null> {
  try {
    const result = await listen();
    console.log(`${name}: listens`);
    return result;
  } catch (error) {
    console.log(`${name}: ${error instanceof Error ? error.message.replace(/:\d+/, ":<port>") : String(error)}`);
    return null;
  }
}
