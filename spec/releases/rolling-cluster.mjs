// Three processes of any releases, while clients write through all of them.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { allKeys, lockRoutes, serve, start, until } from "./common.mjs";
import { IDS, ThreeNodes } from "./three-nodes.mjs";

export class RollingCluster extends ThreeNodes {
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
    super();
    this.kind = kind;
    if (!hasSecret) return;
    const file = join(this.folder, "secret");
    writeFileSync(file, "a-secret-for-this-test-only-0123456789", { mode: 0o600 });
    this.#flags.push("--secret-file", file);
  }

  async start(root) {
    await super.start(root);
    this.#writers = IDS.map((id) => this.#keepWriting(id));
    await this.writesThrough(IDS);
  }

  launch(id, root) {
    const [ports, dataDir] = [this.ports, join(this.folder, id)];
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

  async stopWriting() {
    this.#isWriting = false;
    await Promise.all(this.#writers);
  }

  /** Ends the writes, and checks that all nodes hold every acknowledged one at its revision. Returns a summary. */
  async finish() {
    await this.stopWriting();
    await until("a last write", () => this.send("a", "PUT", "/kv/last", "x"));
    const [first, ...others] = await Promise.all(IDS.map((id) => this.keysOf(id)));
    await this.stop();
    for (const keys of others) assert.deepEqual(keys, first, "the nodes hold different data");
    const acknowledged = this.#writes.filter(isAcknowledged);
    for (const { key, value, revision } of acknowledged)
      assert.deepEqual(first[key], [Buffer.from(value).toString("base64"), revision], `the write of ${key} is lost`);
    const failed = this.#writes.length - acknowledged.length;
    return `all nodes hold all ${acknowledged.length} acknowledged writes; ${failed} failed`;
  }

  keysOf(id) {
    return until(`the keys of ${id}`, () => allKeys(this.ports[id][1]));
  }

  lockRoutesOf(id) {
    return lockRoutes(this.ports[id][1], "/store");
  }

  async #keepWriting(id) {
    for (let i = 0; this.#isWriting; i++, await this.pause()) {
      const write = { id, key: `${id}-${i}`, value: `written through ${id} as ${i}` };
      const outcome = await this.send(id, "PUT", `/kv/${write.key}`, write.value).then(
        ({ json }) => ({ revision: json.revision }),
        (error) => ({ error }),
      );
      this.#writes.push({ ...write, ...outcome });
    }
  }
}

function isAcknowledged({ error }) {
  return error === undefined;
}
