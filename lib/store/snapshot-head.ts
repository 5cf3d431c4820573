import type { ByteReader } from "../base/chunks.js";
import { EncodingError } from "../base/errors.js";
import { fieldsOf, isCount } from "../coordination/fields.js";
import { decodeSection, encodeSection } from "../coordination/section.js";
import type { LogIndex } from "../core/entry.js";
import type { Lineage } from "./evolution/evolution.js";

/**
 * What precedes the state in the snapshot of a store. Without a lineage, that is the index as a float64. With one, it is
 * the float64 −1, and then the whole head as a section. The session table in front of it keeps older builds away.
 */
interface Head {
  /** The entry that has changed the state last. */
  readonly index: LogIndex;
  readonly lineage: Lineage | null;
}

const HAS_LINEAGE = -1;
/** The index of a state that is only its writer's option `initial`, in the shape of a migration. Older builds read 0. */
export const MERE_INITIAL = -0;

export async function* withHead(head: Head, state: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, head.lineage === null ? head.index : HAS_LINEAGE);
  yield bytes;
  if (head.lineage !== null) yield* encodeSection(head);
  yield* state;
}

/** @throws {EncodingError} if the bytes are no head. */
export async function readHead(reader: ByteReader): Promise<Head> {
  await reader.need(8);
  const first = reader.f64();
  if (isCount(first)) return { index: first, lineage: null };
  const head = first === HAS_LINEAGE ? await decodeSection(reader) : null;
  const { index, lineage } = fieldsOf(head);
  const { version, origin } = fieldsOf(lineage);
  const { initial, hasState, firstMigration } = fieldsOf(origin);
  if ([index, version, firstMigration].every(isCount) && typeof initial === "string" && typeof hasState === "boolean")
    return head as Head;
  throw new EncodingError("a number in the snapshot is out of range");
}
