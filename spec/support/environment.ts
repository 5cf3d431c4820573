import { AsyncLocalStorage } from "node:async_hooks";
import { TestEnvironment } from "jest-environment-node";

/** The storages that the current test file has used. */
const storages = new Set<AsyncLocalStorage<unknown>>();

AsyncLocalStorage.prototype.run = new Proxy(Reflect.get(AsyncLocalStorage.prototype, "run"), {
  apply(run, storage: AsyncLocalStorage<unknown>, args): unknown {
    storages.add(storage);
    return Reflect.apply(run, storage, args);
  },
});

/**
 * Jest's Node.js environment, without its leak. Jest 30 creates an `AsyncLocalStorage` for each test file and never
 * disables it. Before version 24, Node.js updates all enabled storages for every new promise. So each file makes all
 * later files in the same worker slower.
 */
// eslint-disable-next-line no-restricted-exports -- Jest requires a default export
export default class Environment extends TestEnvironment {
  override async teardown(): Promise<void> {
    await super.teardown();
    for (const storage of storages) storage.disable();
    storages.clear();
  }
}
