import type { SnapshotMeta } from "../core/messages.js";
import type { ExportedSnapshot, Storage } from "./ports.js";

/**
 * Keeps the state of a sole member from a clean stop until the next start. It has the form of a snapshot, but takes no
 * part in the log: the start uses it only if the replay leads to another state.
 */
export interface FinalStateSlot {
  /** False if a subclass or a wrapper saves snapshots in its own way. It may encrypt them, and the slot would bypass that. */
  serves(storage: Storage): boolean;
  /** Replaces the content, whole or not at all. Rejects with the error of `chunks` or of the disk. */
  save(meta: Omit<SnapshotMeta, "bytes">, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /** Resolves with null if the slot is empty. */
  read(): Promise<ExportedSnapshot | null>;
  clear(): Promise<void>;
}

/** Undefined if the storage has no slot that it may use. */
export function finalStateOf(storage: Storage): FinalStateSlot | undefined {
  const slot = storage.finalStateSlot;
  return slot?.serves(storage) === true ? slot : undefined;
}
