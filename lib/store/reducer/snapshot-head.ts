import type { ByteReader } from "../../base/chunks.js";
import { EncodingError } from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import { isJournalView, type JournalView } from "../coordination/pipes/journal.js";
import { decodeSection, encodeSection } from "../coordination/section.js";
import type { Timer } from "../coordination/timer-table.js";
import type { LogIndex } from "../../core/entry.js";
import type { Lineage } from "./evolution.js";

/**
 * What precedes the state in the snapshot of a store. If it has nothing but the index, it is a float64.
 * Otherwise it is the float64 −1, and then the whole head as a section. The session table in front of it keeps older builds away.
 */
export interface Head {
  /** The entry that has changed the state last. */
  readonly index: LogIndex;
  readonly lineage: Lineage | null;
  /** See `Evolution.headVersion`. Releases before 0.4.0 ignore it. */
  readonly version?: number;
  /** Missing if there are none. */
  readonly timers?: readonly Timer[];
  /** Missing without a pipe. */
  readonly journal?: JournalView;
}

const HAS_SECTION = -1;
/** The index of a state that is only its writer's option `initial`, in the shape of a migration. Older builds read 0. */
export const MERE_INITIAL = -0;

export async function* withHead(head: Head, state: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const bytes = new Uint8Array(8);
  const hasSection = (head.lineage ?? head.version ?? head.timers ?? head.journal) !== undefined;
  new DataView(bytes.buffer).setFloat64(0, hasSection ? HAS_SECTION : head.index);
  yield bytes;
  if (hasSection) yield* encodeSection(head);
  yield* state;
}

/** @throws {EncodingError} if the bytes are no head. */
export async function readHead(reader: ByteReader): Promise<Head> {
  await reader.need(8);
  const first = reader.f64();
  if (isCount(first)) return { index: first, lineage: null };
  const head = first === HAS_SECTION ? await decodeSection(reader) : null;
  const { index, lineage, version = 0, timers = [], journal } = fieldsOf(head);
  if (journal !== undefined && !isJournalView(journal))
    throw new EncodingError("the snapshot has no valid journal of pipes");
  if (isCount(index) && isCount(version) && (lineage === null || isLineage(lineage)) && Array.isArray(timers))
    return head as Head;
  throw new EncodingError("a number in the snapshot is out of range");
}

function isLineage(value: unknown): boolean {
  const { version, origin } = fieldsOf(value);
  const { initial, hasState, firstMigration } = fieldsOf(origin);
  return isCount(version) && isCount(firstMigration) && typeof initial === "string" && typeof hasState === "boolean";
}
