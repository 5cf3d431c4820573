import { StorageError } from "../../base/errors.js";
import type { JournalView, Offset, Segment } from "../../store/coordination/pipes/journal.js";
import type { Database } from "../base/driver.js";
import { valueCodec } from "../entries/calls.js";
import type { Sql } from "../base/program.js";
import { sqlTag } from "../base/sql-tag.js";

type Head = Omit<JournalView, "segments" | "tail">;

/**
 * The journal of the pipes as rows `(id, head, rows)`. Row 0 has the journal's `Head` and its tail. Each other row has
 * the `end` and the bytes of a segment, and `end.bytes` is its id. A `head` is MessagePack. Without a pipe, there is no row.
 *
 * The table is written only when SQLite commits, so a transaction pays for no statement.
 */
export class JournalTable {
  private readonly sql: Sql;

  constructor(db: Database, name: string) {
    this.sql = sqlTag((text) => db.prepare(text.replace("$journal", name)));
  }

  /** Leaves the bytes of the segments on the disk. */
  read(): JournalView | undefined {
    const query = this.sql<{ head: Uint8Array; length: number }>;
    const [first, ...others] = query`SELECT head, length(rows) AS length FROM $journal ORDER BY id`;
    if (first === undefined) return undefined;
    const segments = others.map(({ head, length }) => ({ end: valueCodec.decode(head) as Offset, length, rows: null }));
    return { ...(valueCodec.decode(first.head) as Head), segments, tail: this.bytesAt(0) };
  }

  load({ end }: Segment): Uint8Array {
    return this.bytesAt(end.bytes);
  }

  /** Call it inside the transaction that stores the mark. */
  write(view: JournalView | undefined): void {
    const { sql } = this;
    if (view === undefined) {
      sql`DELETE FROM $journal`;
      return;
    }
    const { segments, tail, ...head } = view;
    const stored = storedCountOf(segments);
    // The offsets begin at 0 again after the last pipe is reset, so there may be rows beyond the stored segments too.
    sql`DELETE FROM $journal WHERE id <= ${head.start.bytes}`;
    sql`DELETE FROM $journal WHERE id > ${segments[stored - 1]?.end.bytes ?? 0}`;
    for (const { end, rows } of segments.slice(stored))
      sql`INSERT INTO $journal VALUES (${end.bytes}, ${valueCodec.encode(end)}, ${rows})`;
    sql`INSERT INTO $journal VALUES (0, ${valueCodec.encode(head)}, ${tail})`;
  }

  private bytesAt(id: number): Uint8Array {
    const [row] = this.sql<{ rows: Uint8Array }>`SELECT rows FROM $journal WHERE id = ${id}`;
    if (row === undefined)
      throw new StorageError("read", `the journal of the pipes lacks row ${id}; replace this member`);
    return new Uint8Array(row.rows); // `slice` of a Buffer would not copy
  }
}

/** The segments that the table has come first. */
export function storedCountOf(segments: readonly Segment[]): number {
  return segments.findLastIndex(({ rows }) => rows === null) + 1;
}
