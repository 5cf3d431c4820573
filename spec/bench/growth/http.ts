// The handlers, servers and commands that the cases use. All servers are their own, on loopback.
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { OpsOptions } from "../../../lib/ops/http/index.js";
import { NO_TIMEOUT_MS } from "./clusters.js";
import type { Library, Rig } from "./rig.js";

export const TOKEN = "the-token-of-this-benchmark";
const COMMAND_LIMIT_MS = 120_000;

/** `ask` calls the handler without a socket. With a body, it sends a POST. */
export function opsOf(rig: Rig, store: Parameters<Library["ops"]["opsHandler"]>[0], options: Partial<OpsOptions> = {}) {
  const { bearerTokens, opsHandler } = rig.library.ops;
  const limits = { callTimeoutMs: NO_TIMEOUT_MS, ...options.limits };
  const handler = opsHandler(store, { authorize: bearerTokens({ admin: TOKEN }), ...options, limits });
  rig.atEnd(() => handler.close());

  async function ask(path: string, body?: object): Promise<void> {
    const headers = { Authorization: `Bearer ${TOKEN}`, "Content-Type": "application/json" };
    const post = body === undefined ? {} : { method: "POST", body: JSON.stringify(body) };
    const response = await handler.fetch(new Request(`http://127.0.0.1${path}`, { headers, ...post }));
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${response.status} ${text.slice(0, 300)}`);
  }
  return { handler, ask };
}

export async function serve(rig: Rig, handler: RequestListener): Promise<{ server: Server; url: string }> {
  const server = createServer(handler);
  await once(server.listen(0, "127.0.0.1"), "listening");
  rig.atEnd(() => server.close().closeAllConnections());
  return { server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

export function commandFile(rig: Rig): string {
  return fileURLToPath(`${rig.library.build}cli/main.js`);
}

/** Runs the `rxraft` command. Measure it with `endedChildrenCpuMs`. */
export async function command(rig: Rig, ...words: string[]): Promise<void> {
  const options = { env: { ...process.env, RXRAFT_TOKEN: TOKEN }, maxBuffer: Infinity, timeout: COMMAND_LIMIT_MS };
  await promisify(execFile)(process.execPath, [commandFile(rig), ...words], options);
}
