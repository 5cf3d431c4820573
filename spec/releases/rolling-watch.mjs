import assert from "node:assert/strict";
import { cliOf, PATIENCE_MS, start, until } from "./common.mjs";
import { IDS } from "./three-nodes.mjs";

const PREFIX = "a-";

/** A key with a TTL that the old build has stored, and its `rxraft watch`, which runs through the whole upgrade. */
export class OldWatch {
  #cluster;
  #run;
  #expiresAt;

  static async start(cluster, oldRoot) {
    const own = new OldWatch();
    const flags = [
      "--json",
      "--timeout-s",
      String(PATIENCE_MS / 1000),
      "--endpoint",
      IDS.map((id) => cluster.urlOf(id)).join(),
    ];
    own.#cluster = cluster;
    own.#run = start([cliOf(oldRoot), "watch", PREFIX, ...flags]);
    const { json } = await until("a put with a TTL", () => cluster.send("a", "PUT", "/kv/leased?ttlMs=3600000", "x"));
    assert.ok(json.expiresAt > 0);
    own.#expiresAt = json.expiresAt;
    return own;
  }

  /** Every node knows the end of the TTL, and the watcher's copy has every write so far. */
  async check() {
    for (const id of IDS) {
      const { json } = await until(`the key with a TTL on ${id}`, () =>
        this.#cluster.send(id, "GET", "/kv?prefix=leased&consistency=linearizable"),
      );
      assert.equal(json.entries[0]?.expiresAt, this.#expiresAt, `the end of the TTL on ${id}`);
    }
    const written = Object.entries(await this.#cluster.keysOf("a")).filter(([key]) => key.startsWith(PREFIX));
    await until("the watcher to have every write", () => {
      const copy = this.#copy();
      for (const [key, entry] of written) assert.deepEqual(copy.get(key), entry, `${key} differs; ${this.#run.err}`);
      return true;
    });
  }

  async checkAndStop() {
    await this.check();
    await this.#run.stop();
  }

  #copy() {
    const copy = new Map();
    for (const line of this.#run.out.split("\n").slice(0, -1)) {
      const { type, key, value, revision } = JSON.parse(line);
      if (type === "reset") copy.clear();
      if (type === "put") copy.set(key, [value, revision]);
    }
    return copy;
  }
}
