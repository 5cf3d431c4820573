// A counter of both kinds of state, and its writes. Each has a key and a user as long as a UUID, and no user has two.
import type { QueryContext, TransactionContext } from "rxraft/sqlite";

export type Kind = "a reducer" | "SQLite";

export interface KeyedStore {
  dispatch(action: ["count"], options: { user: string; key: string; timeoutMs: number }): Promise<unknown>;
}

export const PATIENT = { timeoutMs: 600_000 };
export const TEXT_BYTES = 2 * 36;

export const REDUCER = {
  initial: 0,
  reducer: (count: number, _action: ["count"]): number => count + 1,
  queries: { count: ({ state }: { state: number }): number => state },
};

export const DATABASE = {
  migrations: ["CREATE TABLE counter (count INTEGER); INSERT INTO counter VALUES (0)"],
  transactions: { count: ({ sql }: TransactionContext): void => void sql`UPDATE counter SET count = count + 1` },
  queries: { count: ({ sql }: QueryContext): unknown => sql<{ count: number }>`SELECT count FROM counter`[0]?.count },
};

/** Makes the writes with the numbers `from`, `from + step` and so on, 500 at a time. Rejects if one is refused. */
export async function write(store: KeyedStore, from: number, to: number, step = 1): Promise<void> {
  for (let number = from; number < to;) {
    const calls: Promise<unknown>[] = [];
    for (; number < to && calls.length < 500; number += step) {
      const text = String(number).padStart(TEXT_BYTES / 2, "0");
      calls.push(store.dispatch(["count"], { user: text, key: text, ...PATIENT }));
    }
    await Promise.all(calls);
  }
}
