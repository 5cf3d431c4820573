import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { start, until } from "./common.mjs";
import { IDS, othersOf, ThreeNodes } from "./three-nodes.mjs";

/** Three processes of database-member.mjs, while a client and two callers on each member place orders. */
export class DatabaseCluster extends ThreeNodes {
  /** The rows that callers have got. */
  acknowledged = [];
  #failures = [];
  #counts = { a: 0, b: 0, c: 0, client: 0 };
  #everyRun = [];
  #writers = [];
  #isWriting = true;

  /** @param program what the next process runs: the `count` of its migrations, and any `sink` */
  constructor(program) {
    super();
    this.program = program;
  }

  launch(id, root) {
    const options = JSON.stringify({ id, nodes: this.ports, dataDir: join(this.folder, id), ...this.program });
    this.runs[id] = start([join(import.meta.dirname, "database-member.mjs"), root, options]);
    this.#everyRun.push(this.runs[id]);
    return this.runs[id];
  }

  async up(id, root) {
    await super.up(id, root);
    this.runs[id].isUp = true;
  }

  async restart(id, root, { signal, isEmptied = false, migrates = false } = {}) {
    this.runs[id].isUp = false;
    await this.runs[id].stop(signal);
    await this.writesThrough(othersOf(id));
    if (isEmptied) rmSync(join(this.folder, id), { recursive: true });
    if (migrates) this.program.count++;
    await this.up(id, root);
    await this.writesThrough();
  }

  async makeLeader(id) {
    await super.makeLeader(id);
    await this.writesThrough();
  }

  beginWrites(client) {
    const place = async (id, item) =>
      id === "client"
        ? (await client.dispatch(["place", item])).value
        : (await this.send(id, "POST", `/orders/${item}`)).json;
    this.#writers = [...IDS, ...IDS, "client"].map((id, writer) =>
      this.#keepWriting(id, (i) => place(id, `${writer}-${i}`)),
    );
  }

  /** Waits until each of these has acknowledged four more orders. */
  writesThrough(ids = Object.keys(this.#counts)) {
    const before = { ...this.#counts };
    return until(`writes through ${ids}`, () => ids.every((id) => this.#counts[id] >= before[id] + 4));
  }

  async endWrites() {
    await this.writesThrough();
    this.#isWriting = false;
    await Promise.all(this.#writers);
    assert.deepEqual(this.#failures, []);
  }

  async checkEqual() {
    assert.equal(await this.compare(), "equal");
    for (const { out } of this.#everyRun) assert.doesNotMatch(out, /StatesDiffer|TransactionDiverged/);
  }

  /** A call may fail only if its member was stopped meanwhile. */
  async #keepWriting(id, place) {
    for (let i = 0; this.#isWriting; i++, await this.pause()) {
      const run = this.runs[id] ?? { isUp: true };
      if (!run.isUp) continue;
      try {
        this.acknowledged.push(await place(i));
        this.#counts[id]++;
      } catch (error) {
        if (run.isUp) this.#failures.push(`${id}: ${error.message}`);
      }
    }
  }
}
