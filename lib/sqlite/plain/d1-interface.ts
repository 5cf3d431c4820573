/** What `d1Of` returns. It fits wherever a library asks for Cloudflare's `D1Database`. */
export interface D1Binding {
  /**
   * Takes a statement, with `?`, `?1` or `$1` for each value. An error in it shows when it runs. Of several statements,
   * the last one gets the values and gives the rows.
   */
  prepare(text: string): D1Statement;
  /** Runs the statements in order, as one transaction. If one fails, none has an effect. */
  batch<Row = unknown>(statements: readonly D1Statement[]): Promise<D1Result<Row>[]>;
  /** Runs statements that are separated by semicolons, as one transaction. `duration` is in ms. */
  exec(script: string): Promise<{ count: number; duration: number }>;
  /** Every read is linearizable, so a session is like the binding itself, and needs no bookmark. */
  withSession(bookmark?: string): Pick<D1Binding, "prepare" | "batch"> & { getBookmark(): string | null };
  /** Rejects. Take a backup instead. */
  dump(): Promise<ArrayBuffer>;
}

/** Each of `first`, `all`, `run` and `raw` runs the statement, whether it reads or writes. */
export interface D1Statement {
  /**
   * Returns a new statement with these values.
   * @throws {TypeError} unless each is null, a number, a bigint, a string, a boolean or bytes.
   */
  bind(...values: unknown[]): D1Statement;
  /** Resolves with one value of the first row; null without a row. */
  first<Value = unknown>(column: string): Promise<Value | null>;
  first<Row = Record<string, unknown>>(): Promise<Row | null>;
  all<Row = Record<string, unknown>>(): Promise<D1Result<Row>>;
  /** The same as `all`. */
  run<Row = Record<string, unknown>>(): Promise<D1Result<Row>>;
  /** Resolves with the names of the columns, and then each row as an array. */
  raw<Row = unknown[]>(options: { columnNames: true }): Promise<[string[], ...Row[]]>;
  raw<Row = unknown[]>(options?: { columnNames?: false }): Promise<Row[]>;
}

export interface D1Result<Row = unknown> {
  success: true;
  /** Of columns with equal names, the last keeps its name, and the earlier ones get names such as `id:1`. */
  results: Row[];
  meta: {
    /** The rows that the statement itself has changed, without those of triggers and foreign keys. */
    changes: number;
    /** The rowid of the batch's latest insert so far; 0 before the first. Beyond the safe integers, it is a `bigint`. */
    last_row_id: number;
    changed_db: boolean;
    /** The same as `changes`. */
    rows_written: number;
    /** How long the whole call took, in ms. */
    duration: number;
    /** Not measured, and always 0. */
    rows_read: number;
    /** Not measured, and always 0. */
    size_after: number;
  };
}
