import { watchForCheckpoint } from "../../base/checkpoint.js";
import { ByteReader } from "../../base/chunks.js";
import { EncodingError, OutdatedError } from "../../base/errors.js";
import { decodeSection } from "../../store/coordination/section.js";
import type { CoordinationView } from "../../store/coordination/tables.js";
import { decodeTable } from "../../store/sessions/table-codec.js";

type Claims = CoordinationView["claims"];

/** The claims of locks, from the tables with which a snapshot begins. A machine that rxraft doesn't know has none. */
export async function claimsInSnapshot(chunks: AsyncIterable<Uint8Array>): Promise<Claims> {
  const reader = new ByteReader(watchForCheckpoint(chunks, () => "strip"));
  try {
    return await claimsOf(reader);
  } catch (error) {
    // The node judges its snapshot when it starts.
    if (error instanceof EncodingError || error instanceof OutdatedError) return [];
    throw error;
  } finally {
    await reader.close();
  }
}

/** See `cli/kv-service/kv-snapshot.ts` and `store/sessions/table-codec.ts`. */
async function claimsOf(reader: ByteReader): Promise<Claims> {
  await reader.need(8);
  const prefix = Buffer.from(reader.bytes(8));
  if (prefix.toString("latin1", 0, 4) === "RXKV") {
    const version = prefix.readUInt32BE(4);
    if (version === 1) return [];
    const { claims = [] } = (await decodeSection(reader)) as Partial<CoordinationView>;
    return claims;
  }
  const { claims = [] } = await decodeTable(new ByteReader(rejoined(prefix, reader.rest())));
  return claims;
}

async function* rejoined(first: Uint8Array, rest: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  yield first;
  yield* rest;
}
