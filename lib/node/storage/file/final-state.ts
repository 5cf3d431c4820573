import { join } from "node:path";
import type { FinalStateSlot } from "../../../base/final-state.js";
import type { ExportedSnapshot } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import { syncDirectory } from "./directory.js";
import type { Disk } from "./disk.js";
import { prepareSnapshot, type SnapshotReaders } from "./snapshots.js";

/** Releases that don't know this file leave it alone. */
const NAME = "final-state";

/** The file has the format of a snapshot. It is used only while the log is idle, so it takes the log's thread. */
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
      await prepared.keepAs(NAME);
    });
  }

  read(): Promise<ExportedSnapshot | null> {
    return this.readers.open(this.directory, 0, this.disk.thread("log"), NAME);
  }

  clear(): Promise<void> {
    return this.whileOpen(async () => {
      const files = this.disk.thread("log");
      if (!(await files.readdir(this.directory)).includes(NAME)) return;
      await files.rm(join(this.directory, NAME), { force: true });
      await syncDirectory(this.directory, files);
    });
  }
}
