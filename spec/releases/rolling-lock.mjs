import assert from "node:assert/strict";
import { connect } from "rxraft/client";
import { PATIENCE_MS, until } from "./common.mjs";
import { IDS } from "./three-nodes.mjs";

const NAME = "rolling";
const [HOLDER, WAITER] = ["holder-0123456789", "waiter-0123456789"];

/** A lock that the old build has granted, with a claim in its queue. */
export class OldLock {
  #cluster;
  #token;

  static async take(cluster) {
    const own = new OldLock();
    own.#cluster = cluster;
    own.#token = (await own.#claim("a", { claim: HOLDER })).token;
    assert.equal((await own.#claim("b", { claim: WAITER })).error?.code, "queued");
    return own;
  }

  /** Through every node, the holder keeps its token, and the waiter its place. */
  async check() {
    for (const id of IDS) {
      const held = await this.#claim(id, { claim: HOLDER, token: this.#token });
      assert.deepEqual([held.status, held.token], [200, this.#token], `through ${id}, the holder gets ${held.text}`);
      const { queueLength } = (await until("the locks", () => this.#cluster.lockRoutesOf(id).list())).find(
        ({ name }) => name === NAME,
      );
      assert.equal(queueLength, 1, `${id} has lost the waiter`);
      const queued = await this.#claim(id, { claim: WAITER });
      assert.equal(queued.error?.code, "queued", `through ${id}, the waiter gets ${queued.text}`);
    }
  }

  async checkHandOver() {
    await this.check();
    await until(
      "the release",
      async () => (await this.#cluster.lockRoutesOf("a").release(NAME, HOLDER)).status === 204,
    );
    const next = await this.#claim("b", { claim: WAITER, queue: false });
    assert.ok(next.token > this.#token, `after the release, the waiter gets ${next.text}`);
  }

  #claim(id, query) {
    return until(`an answer of ${id} about the lock`, async () => {
      const answer = await this.#cluster.lockRoutesOf(id).put(NAME, { ttlMs: 3_600_000, ...query });
      return answer.status < 500 && answer;
    });
  }
}

/** A client of this build takes a lock. On a store, the lock fences an action, which its key applies only once. */
export async function checkNewLock(cluster) {
  const patient = { timeoutMs: PATIENCE_MS };
  const urls = IDS.map((id) => `${cluster.urlOf(id)}/store`);
  const remote = await connect(urls, { state: false, ...patient });
  const lock = await remote.lock("door", { ...patient, ttlMs: 3_600_000 });
  if (cluster.kind === "store") {
    const dispatch = () => remote.dispatch({ key: "accepted", value: "x" }, { ...patient, key: "once", lock });
    assert.deepEqual(await dispatch(), await dispatch());
  }
  await remote.stop();
}
