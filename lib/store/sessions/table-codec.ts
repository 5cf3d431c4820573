import type { ByteReader } from "../../base/chunks.js";
import { EncodingError, OutdatedError } from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import { COORDINATION_FORMAT, EVOLUTION_FORMAT, STRICT_FORMAT } from "../../base/formats.js";
import { hasCleanStops, type ScheduleProgress } from "../coordination/schedule-table.js";
import { decodeSection, encodeSection } from "../coordination/section.js";
import type { CoordinationView } from "../coordination/tables.js";
import type { LogIndex } from "../../core/entry.js";
import { decodePages, encodePages, lazyListOf, packList } from "./keys/key-codec.js";
import { type Key, malformedKeys } from "./keys/key-record.js";
import type { KeysHead, KeysView } from "./keys/key-table.js";
import type { PackedKeys } from "./keys/packed-keys.js";
import type { CachedResult, Session, TableView } from "./session-table.js";
import { META_REFUSALS } from "./command-meta.js";

/*
 * A session table as bytes, big-endian. All f64 values except the times are whole numbers below 2^53. A row marked
 * "× n" is repeated n times. Each session is followed by its own results. Sessions and schedules are sorted with the
 * least recently used first.
 *
 *   header   'RXSE' u32  version u32  neededVersion f64  time f64  skippedFrom f64  skipped u32  sessions u32
 *   skipped  index f64                                                      × skipped
 *   session  id f64  sessionTimeoutMs f64  maxResultsPerSession f64
 *            lastActiveAt f64  ackedThrough f64  results u32                × sessions
 *   result   sequence f64  index f64  term f64  length u32  bytes           × results
 *
 * Version 3 adds the schedules. A table without schedules is written as version 2, which older builds can read:
 *
 *   count    schedules u32
 *   schedule slot f64  attempt f64  term f64  length u32  name in UTF-8     × schedules
 *
 * Version 4 has the layout of version 3, and says that a command has used format 1 of rxraft.
 *
 * Version 5 says that a command has used format 2. In place of the schedules, it has a `Section` (see `encodeSection`).
 *
 * Version 6 has the layout of version 5, and says that a command has used format 3.
 *
 * Version 7 adds the `head` of format 4 to the section.
 *
 * Version 8 adds what format 5 has: `hasJournal` to the section, and `cleanStops` to a schedule.
 *
 * Version 9 says that a key has used format 6. The section has the table's `format` and the keys' `maxBytes`. The keys
 * themselves follow the section (see `encodePages`).
 *
 * Version 10 has the layout of version 9, and says that a command has used format 8. Without `maxBytes`, its keys are in
 * the section.
 *
 * In a `result` row, a length of 2^32 − 1 means that the result could not be encoded. The lengths just below it stand for
 * the `META_REFUSALS`. The table has no checksum, because the storage adds one. Two nodes in the same state write the
 * same bytes.
 */
const MAGIC = 0x52585345;
const VERSION = 10;
const VERSION_OF_FORMAT_6 = 9;
const VERSION_OF_FORMAT_5 = 8;
const VERSION_OF_FORMAT_4 = 7;
const VERSION_OF_FORMAT_3 = 6;
const VERSION_OF_FORMAT_2 = 5;
const VERSION_OF_FORMAT_1 = 4;
const VERSION_OF_FORMAT_0 = 3;
const VERSION_WITHOUT_SCHEDULES = 2;
const HEADER_BYTES = 40;
const SESSION_BYTES = 44;
const RESULT_BYTES = 28;
const SCHEDULE_BYTES = 28;
const NO_RESULT = 0xffffffff;
const CHUNK_BYTES = 64 * 1024;

interface Section {
  readonly coordination: CoordinationView;
  readonly keys: KeysHead & { readonly keys?: readonly Key[] };
  /** One item for each session, in their order. */
  readonly sessions: readonly (readonly [activeIndex: LogIndex, remote: Session["remote"], lapsedAt?: LogIndex])[];
  readonly now?: number;
  readonly head?: string;
  readonly hasJournal?: true;
  readonly format?: number;
}

/**
 * Encodes a `TableView` in chunks of at most 64 KiB. If a result does not fit into such a chunk, it gets a larger chunk
 * of its own.
 * @param sharesPages see `encodePages`.
 */
export function* encodeTable(view: TableView<KeysView>, sharesPages = false): IterableIterator<Uint8Array> {
  const {
    neededVersion,
    format = 0,
    time,
    sessions,
    skippedFrom,
    entriesWithoutEffect: skipped,
    schedules,
    claims = [],
    released,
    now = 0,
    head,
    hasJournal,
    keys: { minute, maxBytes, count, pages } = { minute: 0, count: 0, pages: [] },
  } = view;
  const chunk = new Chunk();
  const version = versionFor(view);
  chunk.u32(MAGIC).u32(version).f64(neededVersion).f64(time).f64(skippedFrom).u32(skipped.length).u32(sessions.length);
  for (const index of skipped) {
    if (!chunk.hasRoomFor(8)) yield chunk.take();
    chunk.f64(index);
  }
  for (const { id, sessionTimeoutMs, maxResultsPerSession, lastActiveAt, ackedThrough, results } of sessions) {
    if (!chunk.hasRoomFor(SESSION_BYTES)) yield chunk.take();
    chunk.f64(id).f64(sessionTimeoutMs).f64(maxResultsPerSession);
    chunk.f64(lastActiveAt).f64(ackedThrough).u32(results.size);
    for (const [sequence, { index, term, bytes, refusal }] of results) {
      const isLarge = bytes !== null && bytes.length > CHUNK_BYTES - RESULT_BYTES;
      if (!chunk.hasRoomFor(RESULT_BYTES + (isLarge ? 0 : (bytes?.length ?? 0)))) yield chunk.take();
      chunk
        .f64(sequence)
        .f64(index)
        .f64(term)
        .u32(bytes?.length ?? NO_RESULT - (refusal === undefined ? 0 : 1 + META_REFUSALS.indexOf(refusal)));
      if (isLarge) {
        yield chunk.take();
        yield bytes;
      } else if (bytes !== null) {
        chunk.bytes(bytes);
      }
    }
  }
  yield chunk.take();
  if (version >= VERSION_OF_FORMAT_2) {
    const activities = sessions.map(({ activeIndex, remote, lapsedAt }) =>
      lapsedAt === 0 ? ([activeIndex, remote] as const) : ([activeIndex, remote, lapsedAt] as const),
    );
    const coordination = { claims, schedules, ...(released && { released }) };
    const optional = {
      ...(now > 0 && { now }),
      ...(head !== undefined && { head }),
      ...(hasJournal && { hasJournal }),
      ...(version > VERSION_OF_FORMAT_5 && { format }),
    };
    const keys = maxBytes === undefined ? { minute, keys: lazyListOf(pages, count) } : { minute, maxBytes };
    yield* encodeSection({ coordination, keys, sessions: activities, ...optional } satisfies Section);
    if (maxBytes !== undefined) yield* encodePages(pages, sharesPages);
  } else if (version > VERSION_WITHOUT_SCHEDULES) yield* encodeSchedules(schedules);
}

/** The oldest version that can hold the table, so that older builds read it for as long as possible. */
function versionFor({ format = 0, keys, schedules, head, hasJournal }: TableView<KeysView>): number {
  if (format >= STRICT_FORMAT) return VERSION;
  if (keys?.maxBytes !== undefined) return VERSION_OF_FORMAT_6;
  if (hasJournal === true || hasCleanStops(schedules)) return VERSION_OF_FORMAT_5;
  if (head !== undefined) return VERSION_OF_FORMAT_4;
  if (format >= EVOLUTION_FORMAT) return VERSION_OF_FORMAT_3;
  if (format === COORDINATION_FORMAT) return VERSION_OF_FORMAT_2;
  if (format === 1) return VERSION_OF_FORMAT_1;
  return schedules.length > 0 ? VERSION_OF_FORMAT_0 : VERSION_WITHOUT_SCHEDULES;
}

function* encodeSchedules(schedules: TableView["schedules"]): IterableIterator<Uint8Array> {
  const chunk = new Chunk().u32(schedules.length);
  for (const [name, { slot, attempt, term }] of schedules) {
    const bytes = new TextEncoder().encode(name);
    if (!chunk.hasRoomFor(SCHEDULE_BYTES + bytes.length)) yield chunk.take();
    chunk.f64(slot).f64(attempt).f64(term).u32(bytes.length).bytes(bytes);
  }
  yield chunk.take();
}

/**
 * Reads the bytes that `encodeTable` has written. The bytes after the table stay in `reader`.
 * @param packedKeys gets the idempotency keys. Default: they are skipped.
 * @throws {Error} if the bytes are not a table of a known version.
 */
export async function decodeTable(reader: ByteReader, packedKeys?: PackedKeys): Promise<TableView> {
  const table = await decodeUpToPages(reader, packedKeys);
  if (hasPages(table)) await decodePages(reader, packedKeys);
  return table;
}

/** True if the keys follow the rest of the table, as pages. */
export function hasPages({ keys }: TableView): boolean {
  return keys?.maxBytes !== undefined;
}

/** Like `decodeTable`, but the pages of the keys stay in `reader` too. */
export async function decodeUpToPages(reader: ByteReader, packedKeys?: PackedKeys): Promise<TableView> {
  await reader.need(8);
  if (reader.u32() !== MAGIC)
    throw new EncodingError("the snapshot has no session table: it was taken by a state machine without sessions");
  const version = reader.u32();
  if (version > VERSION) throw new OutdatedError(VERSION, version, null, "the session table of the snapshot");
  if (version < VERSION_WITHOUT_SCHEDULES)
    throw new EncodingError(
      `the session table of the snapshot has format version ${version}; this build reads version ${VERSION_WITHOUT_SCHEDULES} to ${VERSION}`,
    );
  await reader.need(HEADER_BYTES - 8);
  const neededVersion = reader.count();
  const time = reader.f64();
  const skippedFrom = reader.count();
  const skippedCount = reader.u32();
  const sessionCount = reader.u32();
  const skipped: number[] = [];
  for (let i = 0; i < skippedCount; i += 1) {
    await reader.need(8);
    skipped.push(reader.count());
  }
  const sessions: Session[] = [];
  for (let i = 0; i < sessionCount; i += 1) sessions.push(await decodeSession(reader));
  const table = { neededVersion, time, skippedFrom, entriesWithoutEffect: skipped };
  const format = version >= VERSION_OF_FORMAT_3 ? EVOLUTION_FORMAT : COORDINATION_FORMAT;
  if (version >= VERSION_OF_FORMAT_2) return { ...table, ...(await readSection(reader, sessions, format, packedKeys)) };
  const schedules = version > VERSION_WITHOUT_SCHEDULES ? await decodeSchedules(reader) : [];
  return { ...table, format: version === VERSION_OF_FORMAT_1 ? 1 : 0, sessions, schedules };
}

async function readSection(
  reader: ByteReader,
  sessions: readonly Session[],
  formatOfVersion: number,
  packedKeys: PackedKeys | undefined,
): Promise<Omit<TableView, "neededVersion" | "time" | "skippedFrom" | "entriesWithoutEffect">> {
  const section = (await decodeSection(reader)) as Partial<Section> | null;
  const { coordination, keys, now = 0, head, hasJournal, format = formatOfVersion } = section ?? {};
  if (section?.sessions?.length !== sessions.length || coordination === undefined || keys === undefined)
    throw new EncodingError("the locks and keys of the snapshot don't fit its sessions");
  const completed = sessions.map((session, i) => {
    const [activeIndex, remote, lapsedAt = 0] = section.sessions?.[i] ?? [0, null];
    return { ...session, activeIndex, remote, lapsedAt };
  });
  return {
    ...coordination,
    keys: readKeys(keys, packedKeys),
    format,
    now,
    ...(head !== undefined && { head }),
    ...(hasJournal && { hasJournal }),
    sessions: completed,
  };
}

function readKeys(ofSection: unknown, into: PackedKeys | undefined): KeysHead {
  const { minute, maxBytes, keys } = fieldsOf(ofSection);
  if (!isCount(minute)) throw malformedKeys();
  if (isCount(maxBytes)) return { minute, maxBytes };
  packList(keys, into);
  return { minute };
}

async function decodeSchedules(reader: ByteReader): Promise<TableView["schedules"]> {
  const schedules: [string, ScheduleProgress][] = [];
  await reader.need(4);
  for (let left = reader.u32(); left > 0; left -= 1) {
    await reader.need(SCHEDULE_BYTES);
    const progress = { slot: reader.count(), attempt: reader.count(), term: reader.count() };
    const length = reader.u32();
    await reader.need(length);
    schedules.push([new TextDecoder().decode(reader.bytes(length)), progress]);
  }
  return schedules;
}

async function decodeSession(reader: ByteReader): Promise<Session> {
  await reader.need(SESSION_BYTES);
  const id = reader.count();
  const sessionTimeoutMs = reader.count();
  const maxResultsPerSession = reader.count();
  const lastActiveAt = reader.f64();
  const ackedThrough = reader.count();
  const resultCount = reader.u32();
  const results = new Map<number, CachedResult>();
  for (let i = 0; i < resultCount; i += 1) {
    await reader.need(RESULT_BYTES);
    const sequence = reader.count();
    const index = reader.count();
    const term = reader.count();
    const length = reader.u32();
    const refusal = META_REFUSALS[NO_RESULT - 1 - length];
    const hasBytes = length !== NO_RESULT && refusal === undefined;
    if (hasBytes) await reader.need(length);
    results.set(sequence, { index, term, bytes: hasBytes ? reader.bytes(length) : null, ...(refusal && { refusal }) });
  }
  const limits = { sessionTimeoutMs, maxResultsPerSession };
  return {
    id,
    ...limits,
    lastActiveAt,
    activeIndex: 0,
    lapsedAt: 0,
    remote: null,
    ackedThrough,
    results,
    generation: 0,
  };
}

/** A chunk that is being filled. */
class Chunk {
  private buffer = new Uint8Array(CHUNK_BYTES);
  private view = new DataView(this.buffer.buffer);
  private at = 0;

  hasRoomFor(length: number): boolean {
    return this.at + length <= CHUNK_BYTES;
  }

  u32(value: number): this {
    this.view.setUint32(this.at, value);
    this.at += 4;
    return this;
  }

  f64(value: number): this {
    this.view.setFloat64(this.at, value);
    this.at += 8;
    return this;
  }

  bytes(bytes: Uint8Array): void {
    this.buffer.set(bytes, this.at);
    this.at += bytes.length;
  }

  /** Returns the bytes so far and begins a new chunk. */
  take(): Uint8Array {
    const full = this.buffer.subarray(0, this.at);
    this.buffer = new Uint8Array(CHUNK_BYTES);
    this.view = new DataView(this.buffer.buffer);
    this.at = 0;
    return full;
  }
}
