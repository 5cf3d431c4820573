import { watchForCheckpoint } from "../../base/checkpoint.js";
import { ByteReader } from "../../base/chunks.js";
import { EncodingError, OutdatedError } from "../../base/errors.js";
import { decodeSection } from "../../store/coordination/section.js";
import type { CoordinationView } from "../../store/coordination/tables.js";
import { decodeTable } from "../../store/sessions/table-codec.js";

/** What a recovery learns from rxraft's own tables, with which a snapshot begins. */
export interface SnapshotTables {
  readonly claims: CoordinationView["claims"];
}

const NO_TABLES: SnapshotTables = { claims: [] };

/** Finds nothing in the snapshot of a machine that rxraft doesn't know. */
export async function tablesInSnapshot(chunks: AsyncIterable<Uint8Array>): Promise<SnapshotTables> {
  const reader = new ByteReader(watchForCheckpoint(chunks, () => "strip"));
  try {
    return await tablesOf(reader);
  } catch (error) {
    // The node judges its snapshot when it starts.
    if (error instanceof EncodingError || error instanceof OutdatedError) return NO_TABLES;
    throw error;
  } finally {
    await reader.close();
  }
}

/** See `server/kv-snapshot.ts` and `store/sessions/table-codec.ts`. */
async function tablesOf(reader: ByteReader): Promise<SnapshotTables> {
  await reader.need(8);
  const prefix = Buffer.from(reader.bytes(8));
  if (prefix.toString("latin1", 0, 4) === "RXKV") {
    const version = prefix.readUInt32BE(4);
    if (version === 1) return NO_TABLES;
    const { claims = [] } = (await decodeSection(reader)) as Partial<CoordinationView>;
    return { claims };
  }
  const { claims = [] } = await decodeTable(new ByteReader(rejoined(prefix, reader.rest())));
  return { claims };
}

async function* rejoined(first: Uint8Array, rest: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  yield first;
  yield* rest;
}
