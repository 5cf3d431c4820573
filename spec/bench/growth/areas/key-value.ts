// The service of `rxraft serve`. These cases measure the CPU time of its process, and not that of its callers.
import { once } from "node:events";
import { Agent, type IncomingMessage, request } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { findFree } from "../../../../lib/cli/cluster.js";
import { Program } from "../../orders.js";
import { command, commandFile } from "../http.js";
import { inWaves, oneByOne, scatter } from "../loops.js";
import { cpuMs, endedChildrenCpuMs } from "../../usage.js";
import type { Case, Rig } from "../rig.js";

export const KEY_VALUE: readonly Case[] = [
  { name: "kv-keys", size: 1_700, unit: "keys", run: keys },
  { name: "kv-watchers", size: 47, unit: "watchers", run: watchers },
  { name: "kv-values", size: 91_000, maxSize: 100_000, unit: "bytes in a value", run: values },
];

async function keys(rig: Rig, size: number): Promise<void> {
  const { url, meter, ask, watch } = await startService(rig);
  const put = (at: number) => ask("PUT", `/kv/k/${scatter(at, size)}${at % 2 === 0 ? "" : "?ttlMs=3600000"}`, "value");
  const page = (at: number) => ask("GET", `/kv?prefix=k/&after=k/${scatter(at, 800)}&limit=100`);
  const listAll = async () => (await watch("prefix=k/")).destroy();
  await rig.linear("put, half with a TTL", () => inWaves(size, put, 50), meter);
  await rig.constant("300 pages of 100", () => oneByOne(300, page), meter);
  await rig.linear("10 watches list all", () => oneByOne(10, listAll), meter);
  await rig.linear(
    "20 hashes of the store, from /state.json",
    () => oneByOne(20, () => ask("GET", "/state.json")),
    meter,
  );
  await rig.linear(
    "`rxraft list`",
    () => command(rig, "list", "--limit", `${size}`, "--endpoint", url),
    endedChildrenCpuMs,
  );
}

async function watchers(rig: Rig, size: number): Promise<void> {
  const { meter, ask, watch } = await startService(rig);
  const put = (at: number) => ask("PUT", `/kv/w${at % size}/key`, "value");
  await rig.linear("watch", () => inWaves(size, (at) => watch(`prefix=w${at}/`), 50), meter);
  await rig.constant("500 puts that one watcher sees", () => oneByOne(500, put), meter);
}

async function values(rig: Rig, size: number): Promise<void> {
  const { meter, ask, watch } = await startService(rig);
  const value = "v".repeat(size);
  await rig.linear("50 puts", () => oneByOne(50, (at) => ask("PUT", `/kv/k/${at}`, value)), meter);
  await rig.linear("50 gets", () => oneByOne(50, (at) => ask("GET", `/kv/k/${at}`)), meter);
  await rig.linear("a watch lists them", () => watch("prefix=k/&values=base64"), meter);
}

async function startService(rig: Rig) {
  const { url, program } = await startProcess(rig);
  const agent = new Agent({ keepAlive: true });
  rig.atEnd(() => agent.destroy());

  async function send(method: string, path: string, body?: string): Promise<IncomingMessage> {
    const [response] = (await once(request(url + path, { method, agent }).end(body), "response")) as [IncomingMessage];
    if (response.statusCode !== undefined && response.statusCode < 300) return response;
    throw new Error(`${path}: ${String(response.statusCode)} ${await text(response)}`);
  }

  /** Resolves once the watch has listed its keys. It stays open. */
  async function watch(query: string): Promise<IncomingMessage> {
    const response = await send("GET", `/kv?watch&${query}`);
    rig.atEnd(() => response.destroy());
    let tail = "";
    for await (const chunk of response.iterator({ destroyOnReturn: false })) {
      tail = tail.slice(-20) + String(chunk);
      if (tail.includes("event: listed")) return response.resume();
    }
    throw new Error(`the watch of ${query} has ended before it has listed its keys`);
  }

  const ask = async (method: string, path: string, body?: string) => text(await send(method, path, body));
  return { url, meter: () => cpuMs([program]), ask, watch };
}

async function startProcess(rig: Rig): Promise<{ url: string; program: Program }> {
  const [raftPort = NaN, httpPort = NaN] = await findFree(2);
  const member = ["--id", "a", "--data", rig.emptyDirectory(), "--peers", `a=127.0.0.1:${raftPort}`];
  const service = ["--http", `127.0.0.1:${httpPort}`, "--trust-loopback", "--quota-mib", "1000"];
  const program = new Program(process.execPath, [commandFile(rig), "serve", ...member, ...service]);
  // The benchmark ends this process with SIGTERM, and the service must not outlive it.
  const endBoth = (): void => void program.kill().then(() => process.exit(1));
  process.once("SIGTERM", endBoth);
  rig.atEnd(() => {
    process.off("SIGTERM", endBoth);
    return program.kill();
  });
  const url = `http://127.0.0.1:${httpPort}`;
  while (!(await isReady(url))) {
    program.requireRunning();
    await sleep(100);
  }
  return { url, program };
}

function isReady(url: string): Promise<boolean> {
  return fetch(`${url}/readyz`).then(
    ({ ok }) => ok,
    () => false, // it doesn't listen yet
  );
}
