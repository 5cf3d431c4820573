import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FileStorage } from "../../lib/node/storage/file.js";
import type { StorageFixture } from "../../lib/testing/storage-fixture.js";

/** Makes a new directory inside the system's temporary directory. */
export function temporaryDirectory(): string {
  return mkdtempSync(join(tmpdir(), "rxraft-spec-"));
}

/** Removes a file or a directory, although a running node may create and delete files there meanwhile. */
export function removeInUse(path: string): void {
  do {
    try {
      rmSync(path, { recursive: true });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOTEMPTY") throw error;
    }
  } while (existsSync(path));
}

/** Wraps the writes of log records to real files. A test can make a later write fail. */
export class FaultyWrites {
  failure: Error | null = null;
  /** The number of writes that succeed before `failure` occurs. */
  remaining = 0;
  /** The number of writes that were started. */
  count = 0;
  #held: Promise<void> | null = null;

  /** Delays later writes until the returned function is called. */
  hold(): () => void {
    let release: () => void;
    this.#held = new Promise((resolve) => (release = resolve));
    return () => release();
  }

  readonly around = (write: () => Promise<void>): Promise<void> => {
    this.count++;
    const isFine = this.failure === null || this.remaining-- > 0;
    return isFine ? (this.#held?.then(write) ?? write()) : Promise.reject(this.failure ?? new Error("no failure"));
  };
}

/**
 * `FileStorage` in a temporary directory. A simulated crash finishes the current write and drops all later ones. The
 * tests of S64 kill real processes.
 */
export function fileFixture(): StorageFixture & { readonly path: string; readonly writes: FaultyWrites } {
  const path = temporaryDirectory();
  let storage: FileStorage | null = null;
  let writes = new FaultyWrites();
  return {
    path,
    get writes() {
      return writes;
    },
    create() {
      writes = new FaultyWrites();
      storage = new FileStorage({ path, aroundWrite: writes.around });
      return storage;
    },
    async crash() {
      writes.failure = new Error("the machine is off");
      await storage?.close();
    },
    async dispose() {
      await storage?.close();
      rmSync(path, { recursive: true, force: true });
    },
  };
}
