/** The files without which a restart would fail, or would lose writes. The others are made again. */
import { join } from "node:path";
import { RaftError } from "../../../base/errors.js";
import type { Incarnation } from "../../../core/entry.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import { IDENTITY_FILE, readIdentity } from "./directory.js";
import { type Files, type OpenFile, withFile } from "./disk.js";
import { type Segment, segmentName } from "./segment.js";
import { openSnapshot, SNAPSHOT_FILE } from "./snapshots.js";

/** The same object stands for a file until the storage itself closes, replaces or removes that file. */
export interface NeededFile {
  readonly name: string;
  /** Only if the storage writes through it. For any other file, an equal copy is as good as the original. */
  readonly handle?: OpenFile;
  /** Looks at a few bytes, to tell the file from an older or a foreign one. */
  hasOwnContent(directory: string, size: number, files: Files): Promise<boolean>;
}

export function neededIdentity(incarnation: Incarnation): NeededFile {
  return {
    name: IDENTITY_FILE,
    async hasOwnContent(directory, _size, files) {
      try {
        return (await readIdentity(join(directory, IDENTITY_FILE), files))?.incarnation === incarnation;
      } catch (error) {
        if (error instanceof RaftError) return false;
        throw error;
      }
    },
  };
}

export function neededSnapshot({ last }: SnapshotMeta): NeededFile {
  return {
    name: SNAPSHOT_FILE,
    async hasOwnContent(directory, _size, files) {
      try {
        const reader = await openSnapshot(directory, files);
        await reader?.close();
        return reader?.meta.last.index === last.index;
      } catch (error) {
        if (error instanceof RaftError) return true; // damage, which the node repairs from its memory when it meets it
        throw error;
      }
    },
  };
}

export function neededOpenSegment(segment: Segment): NeededFile {
  const { number, length, handle } = segment;
  return {
    name: segmentName(number),
    handle,
    hasOwnContent: async (_directory, size) => size >= length && (await segment.isLastWriteIn(handle)),
  };
}

/** @param written missing if an earlier run has filled the segment. */
export function neededFullSegment(number: number, length: number, written?: Segment): NeededFile {
  const name = segmentName(number);
  return {
    name,
    async hasOwnContent(directory, size, files) {
      if (written === undefined) return size === length;
      return await withFile(files.open(join(directory, name), "r"), (handle) => written.isLastWriteIn(handle));
    },
  };
}
