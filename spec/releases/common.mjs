// Folders, ports, processes and HTTP for the checks.
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export { sleep };

export const ROOT = join(import.meta.dirname, "../..");
/** Ends a wait that would never end. No check depends on being faster than this. */
export const PATIENCE_MS = 60_000;

// The system takes the ports of outgoing connections from a higher range, so these stay free until a node listens.
const SPARE_PORTS = range(20000, 20898);
const FIXTURE_PORTS = [...range(20900, 20999), ...range(25900, 25921)];
const LOCK_PORT = 20899;

const children = new Set();
const folders = [];
let nextPort = randomInt(SPARE_PORTS.length);
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  for (const folder of folders) rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

export function manifestOf(root) {
  return JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
}

/** The script of the `rxraft` command in a built checkout. */
export function cliOf(root) {
  return join(root, manifestOf(root).bin.rxraft);
}

/** An empty folder, which is removed when this process exits. */
export function scratch() {
  folders.push(mkdtempSync(join(tmpdir(), "rxraft-release-")));
  return folders.at(-1);
}

export async function freePorts(count) {
  const ports = [];
  for (let tries = 0; tries < SPARE_PORTS.length; tries++) {
    const port = SPARE_PORTS[nextPort++ % SPARE_PORTS.length];
    if (await isFree(port)) ports.push(port);
    if (ports.length === count) return ports;
  }
  throw new Error(`fewer than ${count} ports are free from ${SPARE_PORTS[0]} to ${SPARE_PORTS.at(-1)}`);
}

/**
 * A log contains the addresses of its members, so a fixture needs the ports that it was made with. This waits until
 * they are free. A second run on this machine then waits until this process exits.
 */
export async function reserveFixturePorts() {
  const lock = await until(`port ${LOCK_PORT}, which another run may hold`, () => listen(LOCK_PORT), 10 * PATIENCE_MS);
  lock.unref();
  for (const port of FIXTURE_PORTS) await until(`port ${port} to be free for the fixtures`, () => isFree(port));
}

async function isFree(port) {
  const server = await listen(port);
  if (server !== null) await new Promise((resolve) => server.close(resolve));
  return server !== null;
}

/** Returns a server, or null if the port is in use. */
function listen(port) {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy());
    server.once("error", (error) => (error.code === "EADDRINUSE" ? resolve(null) : reject(error)));
    server.listen(port, "127.0.0.1", () => resolve(server));
  });
}

function range(first, last) {
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
}

/** Starts Node.js, and collects its output. `ended` and `stop()` give the exit code or the signal. */
export function start(args, { env = process.env, cwd } = {}) {
  // No check needs further authorities, and Node.js takes longer to load them than to start.
  env = { ...env, NODE_EXTRA_CA_CERTS: undefined };
  const child = spawn(process.execPath, args, { env, cwd, stdio: ["ignore", "pipe", "pipe"] });
  children.add(child);
  const run = { out: "", err: "", isOver: false };
  child.stdout.setEncoding("utf8").on("data", (text) => (run.out += text));
  child.stderr.setEncoding("utf8").on("data", (text) => (run.err += text));
  run.ended = new Promise((resolve) =>
    child.on("close", (code, signal) => {
      children.delete(child);
      run.isOver = true;
      resolve(code ?? signal);
    }),
  );
  run.stop = (signal = "SIGTERM") => {
    child.kill(signal);
    const timer = setTimeout(() => child.kill("SIGKILL"), PATIENCE_MS);
    return run.ended.finally(() => clearTimeout(timer));
  };
  return run;
}

/** Runs Node.js to its end. */
export async function finish(args, options) {
  const run = start(args, options);
  const timer = setTimeout(run.stop, 3 * PATIENCE_MS);
  const code = await run.ended;
  clearTimeout(timer);
  return { code, out: run.out, err: run.err };
}

/**
 * Starts `rxraft serve` of a built checkout. A node that is not in `peers` waits to be added.
 * @param nodes maps each id to its Raft port and its HTTP port
 */
export function serve(root, id, nodes, data, { peers = Object.keys(nodes), more = [] } = {}) {
  const [raftPort, httpPort] = nodes[id];
  const role = peers.includes(id)
    ? ["--peers", peers.map((peer) => `${peer}=127.0.0.1:${nodes[peer].join("/")}`).join()]
    : ["--join", "--listen", `127.0.0.1:${raftPort}`];
  const run = start([
    cliOf(root),
    "serve",
    "--id",
    id,
    ...role,
    "--data",
    data,
    "--http",
    `127.0.0.1:${httpPort}`,
    "--trust-loopback",
    ...more,
  ]);
  run.port = httpPort;
  run.ready = () =>
    until(`${id} to be ready`, async () => {
      if (run.isOver) throw new FinalError(`${id} has ended: ${run.err || run.out}`);
      return (await request(httpPort, "GET", "/readyz")).status === 200;
    });
  return run;
}

/** Sends text and bytes as they are, and any other body as JSON. */
export async function request(port, method, route, body, headers = {}) {
  const isRaw = body === undefined || typeof body === "string" || body instanceof Uint8Array;
  const content = isRaw
    ? { body, headers }
    : { body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } };
  const signal = AbortSignal.timeout(PATIENCE_MS);
  const response = await fetch(`http://127.0.0.1:${port}${route}`, { method, signal, ...content });
  const text = await response.text();
  return {
    status: response.status,
    headers: response.headers,
    text,
    get json() {
      return JSON.parse(text);
    },
  };
}

/** Like `request`, but throws unless the request succeeds. */
export async function call(port, method, route, body) {
  const answer = await request(port, method, route, body);
  if (answer.status >= 300) throw new Error(`${method} ${route} gave ${answer.status}: ${answer.text}`);
  return answer;
}

/** Maps every key of a service to its value in base64 and its revision. */
export async function allKeys(port) {
  const keys = {};
  let after = "";
  for (;;) {
    const page = await call(port, "GET", `/kv?limit=1000&values=base64&consistency=linearizable${after}`);
    const { entries, next } = page.json;
    for (const { key, value, revision } of entries) keys[key] = [value, revision];
    if (next === null) return keys;
    after = `&after=${encodeURIComponent(next)}`;
  }
}

/** The routes of locks below `base`, as curl uses them. An answer has its status, its text, and the fields of its JSON. */
export function lockRoutes(port, base, headers) {
  async function send(method, route) {
    const { status, text } = await request(port, method, `${base}/locks${route}`, undefined, headers);
    return { status, text, ...(text === "" ? {} : JSON.parse(text)) };
  }
  return {
    list: async () => (await send("GET", "")).locks,
    put: (name, query) => send("PUT", `/${encodeURIComponent(name)}?${new URLSearchParams(query)}`),
    release: (name, claim) => send("DELETE", `/${encodeURIComponent(name)}?claim=${claim}`),
  };
}

/** Polls until `look` gives a truthy value, and returns it. The error of the last look is the cause of a timeout. */
export async function until(what, look, timeoutMs = PATIENCE_MS) {
  let cause;
  for (const end = Date.now() + timeoutMs; Date.now() < end; await sleep(50)) {
    try {
      const found = await look();
      if (found) return found;
      cause = undefined;
    } catch (error) {
      if (error instanceof FinalError) throw error;
      cause = error;
    }
  }
  throw new Error(`waited ${timeoutMs} ms for ${what}`, { cause });
}

/** Ends `until` at once, because waiting can't help. */
export class FinalError extends Error {}
