import { HashIndex } from "./hash-index.js";
import type { KeyId, KeyIds, Prefix } from "./key-ids.js";
import {
  addUsage,
  type KeyedAction,
  MAX_RECORD_BYTES,
  noUsage,
  RecordReader,
  RecordWriter,
  type Usage,
} from "./key-record.js";

export const PAGE_BYTES = 64 << 10;
/** Bounds the time for which a growing index blocks the thread. */
const MAX_PAGES = 256;

/** Keys of one minute, as records in pages. A record never changes, so a snapshot shares the pages. */
export class KeySegment {
  readonly usage = noUsage();
  /** Only the last one has free bytes. The address of a record is its page's number × `PAGE_BYTES`, plus its offset. */
  private readonly pages: Uint8Array[] = [];
  private usedBytes = 0;
  private readonly byKey = new HashIndex<Prefix>((prefix, address) => this.isAt(prefix, address));
  /** Leads to the latest record of each user, which has that user's usage. */
  private readonly byUser = new HashIndex<Prefix>((prefix, address) => this.isAt(prefix, address));

  constructor(readonly minute: number) {}

  get isFull(): boolean {
    return this.pages.length >= MAX_PAGES && this.needsPage;
  }

  find({ ofKey }: KeyId): KeyedAction | undefined {
    const record = this.afterTexts(this.byKey.get(ofKey));
    record?.usage();
    return record?.action();
  }

  usageOfUser({ ofUser }: KeyId): Usage | undefined {
    return this.afterTexts(this.byUser.get(ofUser))?.usage();
  }

  add(id: KeyId, action: KeyedAction): void {
    const page = this.needsPage ? this.addPage() : (this.pages.at(-1) as Uint8Array);
    const ofUser = addUsage(this.usageOfUser(id) ?? noUsage(), usageOf(id, action));
    this.register(
      id,
      action,
      new RecordWriter(page, this.usedBytes).copy(id.ofKey.bytes).usage(ofUser).action(action).at,
    );
  }

  /** Takes one of the pages of `view`. @throws {EncodingError} if it doesn't consist of records. */
  load(records: Uint8Array, ids: KeyIds): void {
    if (records.length + MAX_RECORD_BYTES > PAGE_BYTES) this.addPage(records);
    else this.addPage().set(records); // later keys join this page, as on the member that has made it
    for (const reader = new RecordReader(records); reader.at < records.length;) {
      const id = ids.ofRecord(records, reader.at);
      reader.skipText().skipText().usage();
      this.register(id, reader.action(), reader.at);
    }
  }

  view(): Uint8Array[] {
    return this.pages.map((page, number) => (number < this.pages.length - 1 ? page : page.subarray(0, this.usedBytes)));
  }

  /** Gives back the free bytes of the last page. */
  trim(): void {
    const last = this.pages.at(-1);
    if (last !== undefined && last.length > this.usedBytes) this.pages.splice(-1, 1, last.slice(0, this.usedBytes));
  }

  private get needsPage(): boolean {
    return this.usedBytes + MAX_RECORD_BYTES > (this.pages.at(-1)?.length ?? 0);
  }

  private addPage(page: Uint8Array = new Uint8Array(PAGE_BYTES)): Uint8Array {
    this.trim();
    this.pages.push(page);
    this.usedBytes = 0;
    return page;
  }

  /** Counts and indexes the record that follows the used bytes of the last page. */
  private register(id: KeyId, action: KeyedAction, end: number): void {
    const address = (this.pages.length - 1) * PAGE_BYTES + this.usedBytes;
    this.byKey.set(id.ofKey, address);
    this.byUser.set(id.ofUser, address);
    addUsage(this.usage, usageOf(id, action));
    this.usedBytes = end;
  }

  private afterTexts(address: number | undefined): RecordReader | undefined {
    if (address === undefined) return undefined;
    return new RecordReader(this.pageOf(address), address % PAGE_BYTES).skipText().skipText();
  }

  private isAt({ bytes }: Prefix, address: number): boolean {
    const page = this.pageOf(address);
    const start = address % PAGE_BYTES;
    for (let at = 0; at < bytes.length; at += 1) if (page[start + at] !== bytes[at]) return false;
    return true;
  }

  private pageOf(address: number): Uint8Array {
    return this.pages[Math.floor(address / PAGE_BYTES)] as Uint8Array;
  }
}

function usageOf({ keyBytes }: KeyId, { result }: KeyedAction): Usage {
  return { keys: 1, keyBytes, resultBytes: result.bytes?.length ?? 0 };
}
