import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { assertEntries, Store } from "../../../../lib/testing/storage-fixture.js";
import { after, type Content, contentOf, EMPTY, entriesOf, lastOf, type Operation, snapshotAt } from "./history.js";

export const IDENTITY = { clusterId: "crash", nodeId: "a" };

/** Collects the output of a process: its operations and their acknowledgements, in order. */
export class OperationReport {
  /** The content of the store before the first operation, after the first operation, and so on. */
  readonly contents: Content[];
  acknowledged = 0;

  constructor(start: Content = EMPTY) {
    this.contents = [start];
  }

  add(line: string): void {
    if (line === "done") this.acknowledged++;
    else if (line.startsWith("{"))
      this.contents.push(after(this.contents.at(-1) ?? EMPTY, JSON.parse(line) as Operation));
  }

  /** The contents that are valid after a crash: all acknowledged operations, and any number of the pending ones. */
  get allowedContents(): readonly Content[] {
    return this.contents.slice(this.acknowledged);
  }
}

/** Opens a store after a crash and returns its content. @throws {Error} when `legal` does not contain this content. */
export async function checkAfterCrash(path: string, legal: readonly Content[]): Promise<Content> {
  const store = new Store({
    create: () => new FileStorage({ path }),
    crash: () => undefined,
    dispose: () => undefined,
  });
  try {
    const state = await store.storage.open(IDENTITY);
    const content = contentOf(state);
    if (!legal.some((each) => isDeepStrictEqual(each, content)))
      assert.deepEqual(content, legal[0], `none of ${legal.length} legal contents`);
    const first = content.compacted.index + 1;
    assertEntries(await store.readAll(first, lastOf(content)), entriesOf(first, content.terms));
    if (content.snapshot !== null)
      assert.ok(Buffer.from(snapshotAt(content.snapshot)).equals(await store.snapshotBytes()), "the snapshot");
    return content;
  } finally {
    await store.storage.close();
  }
}
