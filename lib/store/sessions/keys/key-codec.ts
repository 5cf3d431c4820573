/** The keys in a snapshot: as pages from version 9 of the session table on, and as a list in its section before that. */
import { type ByteReader, concatBytes } from "../../../base/chunks.js";
import { fieldsOf, isCount } from "../../../base/fields.js";
import { isName, isUser } from "../../coordination/fields.js";
import { type Key, malformedKeys, MAX_RESULT_BYTES, RecordReader } from "./key-record.js";
import { PAGE_BYTES } from "./key-segment.js";
import type { KeyPage, PackedKeys } from "./packed-keys.js";

const HEAD_BYTES = 12;

/**
 * Each page is `length u32  minute f64  records`, big-endian. A head with the length 0 ends them.
 * @param sharesPages true yields the records themselves instead of copies, so nobody may change the chunks.
 */
export function* encodePages(pages: readonly KeyPage[], sharesPages: boolean): IterableIterator<Uint8Array> {
  for (const page of pages) {
    const parts = [headOf(page), page.records];
    yield* sharesPages ? parts : [concatBytes(parts)];
  }
  yield new Uint8Array(HEAD_BYTES);
}

/** Indexes each page as it arrives, so that the thread is never blocked for long. */
export async function decodePages(reader: ByteReader, into: PackedKeys | undefined): Promise<void> {
  for await (const page of pagesIn(reader)) into?.load(page);
}

/** Yields the bytes that `decodePages` would read. */
export async function* passPages(reader: ByteReader): AsyncGenerator<Uint8Array> {
  for await (const page of pagesIn(reader)) yield* [headOf(page), page.records];
  yield new Uint8Array(HEAD_BYTES);
}

function headOf({ minute, records }: KeyPage): Uint8Array {
  const view = new DataView(new ArrayBuffer(HEAD_BYTES));
  view.setUint32(0, records.length);
  view.setFloat64(4, minute);
  return new Uint8Array(view.buffer);
}

async function* pagesIn(reader: ByteReader): AsyncGenerator<KeyPage> {
  for (;;) {
    await reader.need(HEAD_BYTES);
    const [length, minute] = [reader.u32(), reader.count()];
    if (length === 0) return;
    if (length > PAGE_BYTES) throw malformedKeys();
    yield { minute, records: await reader.read(length) };
  }
}

/** Only for the encoder, which reads each item once, in order. Unpacking all keys at once would block the thread. */
export function lazyListOf(pages: readonly KeyPage[], length: number): readonly Key[] {
  const keys = keysIn(pages);
  return new Proxy(new Array<Key>(length), {
    get: (list, property): unknown =>
      typeof property === "string" && Number(property) < length ? keys.next().value : Reflect.get(list, property),
  });
}

export function packList(list: unknown, into: PackedKeys | undefined): void {
  if (!Array.isArray(list) || !list.every(isKey)) throw malformedKeys();
  for (const key of list) into?.add(key);
}

function* keysIn(pages: readonly KeyPage[]): Generator<Key, undefined> {
  for (const { minute, records } of pages)
    for (const reader = new RecordReader(records); reader.at < records.length;) {
      const [user, name] = [reader.text(), reader.text()];
      reader.usage();
      const { hash, result } = reader.action();
      yield { user, name, hash, minute, result };
    }
}

function isKey(value: unknown): value is Key {
  const { user, name, hash, minute, result } = fieldsOf(value);
  const { index, term, bytes } = fieldsOf(result);
  const isResult = bytes === null || (ArrayBuffer.isView(bytes) && bytes.byteLength <= MAX_RESULT_BYTES);
  return isUser(user) && isName(name) && [hash, minute, index, term].every(isCount) && isResult;
}
