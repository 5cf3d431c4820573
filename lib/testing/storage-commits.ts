import assert from "node:assert/strict";
import { commands, type Store, storeCase, type StoreCase } from "./storage-fixture.js";

/** The optional method `saveCommit`. A store without it must only never report a commit index. */
export const COMMIT_CASES: readonly StoreCase[] = [
  commitCase("close makes the last commit index durable", async (store) => {
    assert.equal((await store.reopen()).commit, undefined);
    for (const index of [1, 2, 4]) save(store, index, false);
    assert.deepEqual((await store.reopen()).commit, { last: { index: 4, term: 2 }, isFinal: false });
  }),

  commitCase("a commit index is final only at the next open", async (store) => {
    save(store, 3, true);
    assert.deepEqual((await store.reopen()).commit, { last: { index: 3, term: 2 }, isFinal: true });
    assert.deepEqual((await store.crash()).commit, { last: { index: 3, term: 2 }, isFinal: false });
  }),

  commitCase("close stores a commit index whose entry is still being written", async (store) => {
    const written = store.write({ entries: commands(6, 9, 2) });
    save(store, 8, true);
    assert.deepEqual((await store.reopen()).commit, { last: { index: 8, term: 2 }, isFinal: true });
    await written;
  }),

  commitCase("the commit index is never ahead of the log after a crash", async (store) => {
    store.write({ entries: commands(6, 9, 2) }).catch(() => undefined); // the crash may make it fail
    save(store, 9, false);
    const { commit, lastLog } = await store.crash();
    assert.ok((commit?.last.index ?? 0) <= lastLog.index, `the log ends at ${lastLog.index}, before the commit index`);
  }),

  commitCase("a call after close does nothing", async (store) => {
    await store.storage.close();
    save(store, 5, true);
    assert.equal((await store.reopen()).commit, undefined);
  }),
];

function commitCase(name: string, body: (store: Store) => Promise<void>): StoreCase {
  return storeCase(`with saveCommit, ${name}`, async (store) => {
    await store.write({ hardState: { term: 2, votedFor: null }, entries: commands(1, 5, 2) });
    if (store.storage.saveCommit !== undefined) return await body(store);
    assert.equal((await store.reopen()).commit, undefined);
  });
}

function save(store: Store, index: number, isFinal: boolean): void {
  store.storage.saveCommit?.({ index, term: 2 }, isFinal);
}
