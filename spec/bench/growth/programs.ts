// The applications that several cases share.
import type { Store, Table } from "../../../lib/index.js";
import type { TransactionContext, QueryContext } from "../../../lib/open/sqlite/index.js";
import { PATIENT } from "./clusters.js";
import { chunks, oneByOne, scatter } from "./loops.js";
import type { Rig } from "./rig.js";

export interface Row {
  readonly id: number;
  readonly user: string;
  readonly text: string;
  readonly isDone: boolean;
}

export function rowOf(id: number): Row {
  return { id, user: `user ${id % 997}`, text: `the text of row ${id}`, isDone: false };
}

export const COUNTER = { initial: 0, reducer: (count: number, _action: unknown): number => count + 1 };

/** A state that holds rows. Its action adds or replaces some. */
export interface RowsProgram<S = unknown> {
  readonly initial: S;
  reducer(state: S, rows: readonly Row[]): S;
}

export function tableProgram(rig: Rig): RowsProgram<{ readonly rows: Table<Row, number> }> {
  return {
    initial: { rows: new rig.library.rxraft.Table() },
    reducer: ({ rows }, added) => ({ rows: added.reduce((table, row) => table.with(row.id, row), rows) }),
  };
}

export const OBJECT_PROGRAM: RowsProgram<Readonly<Record<string, Row>>> = {
  initial: {},
  reducer(rows, added) {
    const next = { ...rows };
    for (const row of added) next[`k${row.id}`] = row;
    return next;
  },
};

export const ARRAY_PROGRAM: RowsProgram<readonly Row[]> = {
  initial: [],
  reducer(rows, added) {
    const next = rows.slice();
    for (const row of added) next[row.id] = row;
    return next;
  },
};

/** The three ways to hold rows, with their names. */
export function rowsPrograms(rig: Rig): [string, RowsProgram][] {
  return [
    ["Table", tableProgram(rig)],
    ["object", OBJECT_PROGRAM],
    ["array", ARRAY_PROGRAM],
  ];
}

type RowsStore = Pick<Store<unknown, readonly Row[]>, "dispatch">;

export async function fill(store: RowsStore, size: number, rowsPerAction = 5000): Promise<void> {
  for (const ids of chunks(size, rowsPerAction)) await store.dispatch(ids.map(rowOf), PATIENT);
}

export function edit(store: RowsStore, count: number, size: number): Promise<void> {
  return oneByOne(count, (at) => store.dispatch([{ ...rowOf(scatter(at, size)), text: `edit ${at}` }]));
}

export const ROWS_SCHEMA =
  "CREATE TABLE rows (id INTEGER PRIMARY KEY, user TEXT, text TEXT); CREATE INDEX of_user ON rows (user)";

export const SQL_PROGRAM = {
  migrations: [ROWS_SCHEMA],
  transactions: {
    add({ sql }: TransactionContext, first: number, count: number): void {
      for (let at = first; at < first + count; at++) {
        const { id, user, text } = rowOf(at);
        sql`INSERT INTO rows (id, user, text) VALUES (${id}, ${user}, ${text})`;
      }
    },
  },
  queries: {
    all: ({ sql }: QueryContext) => sql`SELECT * FROM rows`,
    mine: ({ sql }: QueryContext, user: string) =>
      sql`SELECT * FROM rows WHERE user = ${user} ORDER BY id DESC LIMIT 10`,
  },
};
