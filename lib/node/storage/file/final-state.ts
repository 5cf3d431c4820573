import { join } from "node:path";
import type { FinalStateSlot } from "../../../base/final-state.js";
import type { ExportedSnapshot } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { Disk } from "./disk.js";
import { prepareSnapshot, type SnapshotReaders } from "./snapshots.js";

/** Releases that don't know this file leave it alone. */
export const FINAL_STATE_FILE = "final-state";

/** The file has the format of a snapshot. It is read and written only while the log is idle, so it takes the log's thread. */
export class FinalStateFile implements FinalStateSlot {
  /** @param whileOpen runs a step that must end before the storage releases its directory. */
  constructor(
    private readonly directory: string,
    private readonly disk: Pick<Disk, "thread">,
    private readonly readers: SnapshotReaders,
    private readonly whileOpen: (step: () => Promise<void>) => Promise<void>,
    readonly serves: FinalStateSlot["serves"],
  ) {}

  save(meta: Omit<SnapshotMeta, "bytes">, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.whileOpen(async () => {
      const prepared = await prepareSnapshot(this.directory, meta, chunks, this.disk.thread("log"));
      await prepared.keepAs(FINAL_STATE_FILE);
    });
  }

  read(): Promise<ExportedSnapshot | null> {
    return this.readers.open(this.directory, 0, this.disk.thread("log"), FINAL_STATE_FILE);
  }

  /** Needs no sync: if a crash brings the file back, the next start sees from its index that it is old. */
  clear(): Promise<void> {
    return this.whileOpen(() => this.disk.thread("log").rm(join(this.directory, FINAL_STATE_FILE), { force: true }));
  }
}
