// Three processes of any releases, while clients write through all of them.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { allKeys, call, FinalError, freePorts, lockRoutes, scratch, serve, sleep, start, until } from "./common.mjs";

export const IDS = ["a", "b", "c"];

export class RollingCluster {
  /** The latest process of each node. */
  runs = {};
  #folder = scratch();
  #ports = {};
  #flags = ["--election-timeout-ms", "1000"];
  /** Every write, in the order of the answers. A write with an `error` may or may not have happened. */
  #writes = [];
  #writers = [];
  #isWriting = true;

  /**
   * @param kind "service" for `rxraft serve`, or "store" for store-member.mjs
   * @param hasSecret gives the nodes of a service a shared secret
   */
  constructor(kind, { hasSecret = false } = {}) {
    this.kind = kind;
    if (!hasSecret) return;
    const file = join(this.#folder, "secret");
    writeFileSync(file, "a-secret-for-this-test-only-0123456789", { mode: 0o600 });
    this.#flags.push("--secret-file", file);
  }

  async start(root) {
    for (const id of IDS) this.#ports[id] = await freePorts(2);
    await Promise.all(IDS.map((id) => this.up(id, root)));
    this.#writers = IDS.map((id) => this.#keepWriting(id));
    await this.writesThrough(IDS);
  }

  /** Starts a node, and waits until it is ready. */
  up(id, root) {
    const run = this.launch(id, root);
    return until(`${id} to be ready`, () => {
      if (run.isOver) throw new FinalError(`${id} has ended: ${run.err || run.out}`);
      return this.send(id, "GET", "/readyz");
    });
  }

  launch(id, root) {
    const [ports, dataDir] = [this.#ports, join(this.#folder, id)];
    if (this.kind === "service") return (this.runs[id] = serve(root, id, ports, dataDir, { more: this.#flags }));
    const peers = Object.fromEntries(IDS.map((peer) => [peer, `127.0.0.1:${ports[peer][0]}`]));
    const options = JSON.stringify({ id, peers, dataDir, port: ports[id][1] });
    return (this.runs[id] = start([join(import.meta.dirname, "store-member.mjs"), root, options]));
  }

  /** Waits until each of these nodes has acknowledged three more writes. */
  async writesThrough(ids) {
    const start = this.#writes.length;
    for (const id of ids)
      await until(`writes through ${id}`, () => {
        const own = this.#writes.slice(start).filter((write) => write.id === id);
        if (own.filter(isAcknowledged).length >= 3) return true;
        if (own.at(-1)?.error) throw own.at(-1).error;
        return false;
      });
  }

  compact(id) {
    return until(`${id} to compact its log`, () => this.send(id, "POST", "/snapshot", { compact: true }));
  }

  makeLeader(id) {
    return until(`${id} to lead`, async () => {
      const { leaderId, leadership } = await this.metricsOf(id);
      if (leaderId !== null && leaderId !== id) await this.send(leaderId, "POST", "/transfer", { to: id });
      return leadership?.established;
    });
  }

  /** Ends the writes, and checks that all nodes hold every acknowledged one at its revision. Returns a summary. */
  async finish() {
    this.#isWriting = false;
    await Promise.all(this.#writers);
    await until("a last write", () => this.send("a", "PUT", "/kv/last", "x"));
    const [first, ...others] = await Promise.all(IDS.map((id) => this.keysOf(id)));
    await Promise.all(IDS.map((id) => this.runs[id].stop()));
    for (const keys of others) assert.deepEqual(keys, first, "the nodes hold different data");
    const acknowledged = this.#writes.filter(isAcknowledged);
    for (const { key, value, revision } of acknowledged)
      assert.deepEqual(first[key], [Buffer.from(value).toString("base64"), revision], `the write of ${key} is lost`);
    const longestPauseMs = Math.max(...acknowledged.slice(1).map(({ atMs }, i) => atMs - acknowledged[i].atMs));
    const failed = this.#writes.length - acknowledged.length;
    return `all nodes hold all ${acknowledged.length} acknowledged writes; ${failed} failed, and the longest pause was ${longestPauseMs} ms`;
  }

  keysOf(id) {
    return until(`the keys of ${id}`, () => allKeys(this.#ports[id][1]));
  }

  async metricsOf(id) {
    return (await this.send(id, "GET", "/metrics.json")).json;
  }

  send(id, method, route, body) {
    return call(this.#ports[id][1], method, route, body);
  }

  urlOf(id) {
    return `http://127.0.0.1:${this.#ports[id][1]}`;
  }

  lockRoutesOf(id) {
    return lockRoutes(this.#ports[id][1], "/store");
  }

  async #keepWriting(id) {
    for (let i = 0; this.#isWriting; i++, await sleep(100)) {
      const write = { id, key: `${id}-${i}`, value: `written through ${id} as ${i}` };
      const outcome = await this.send(id, "PUT", `/kv/${write.key}`, write.value).then(
        ({ json }) => ({ revision: json.revision, atMs: Date.now() }),
        (error) => ({ error }),
      );
      this.#writes.push({ ...write, ...outcome });
    }
  }
}

export function othersOf(id) {
  return IDS.filter((other) => other !== id);
}

function isAcknowledged({ error }) {
  return error === undefined;
}
