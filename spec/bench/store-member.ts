import { scrypt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type * as Library from "../../lib/index.js";
import type { MemberTask } from "./member.js";

// The process of an application with a replicated store and the default options.

/** A table has 1,000 records, which encode to 0.1 MB. */
const TABLES_PER_MB = 10;
const RECORDS = 1_000;

interface State {
  readonly writes: number;
  readonly tables: readonly unknown[];
}

function reducer(state: State, action: "write" | "addTable"): State {
  if (action === "write") return { ...state, writes: state.writes + 1 };
  const first = state.tables.length * RECORDS;
  const table = Array.from({ length: RECORDS }, (_, i) => ({ id: first + i, text: `${first + i}`.padEnd(84, ".") }));
  return { ...state, tables: [...state.tables, table] };
}

const { build, ...options } = JSON.parse(process.argv[2] ?? "") as MemberTask;
const { NotLeaderError, openReplicated } = (await import(`${build}index.js`)) as typeof Library;
const store = await openReplicated({ node: options, reducer, initial: { writes: 0, tables: [] } });
const { node } = store;

let isWriting = false;
let slowestWriteMs = Promise.resolve(0);

async function write(): Promise<number> {
  let slowestMs = 0;
  while (isWriting) {
    const startedAt = performance.now();
    await store.dispatch("write", { timeoutMs: 60_000 });
    slowestMs = Math.max(slowestMs, performance.now() - startedAt);
  }
  return slowestMs;
}

async function catchUp(): Promise<void> {
  for (;;) {
    try {
      return void (await node.read());
    } catch (error) {
      if (!(error instanceof NotLeaderError)) throw error;
      await sleep(10);
    }
  }
}

const ORDERS = {
  leads: () => node.metrics.value.leadership?.established === true,
  term: () => node.metrics.value.term,
  residentMiB: () => process.memoryUsage.rss() / 2 ** 20,
  async grow(megabytes: number) {
    while (store.state.value.tables.length < megabytes * TABLES_PER_MB) await store.dispatch("addTable");
  },
  startWriting() {
    isWriting = true;
    slowestWriteMs = write();
  },
  /** Returns the time of the slowest write, ms. */
  stopWriting() {
    isWriting = false;
    return slowestWriteMs;
  },
  snapshot: () => node.takeSnapshot().then(({ last }) => node.compactLog(last.index)),
  catchUp,
  block(seconds: number) {
    for (const until = performance.now() + 1000 * seconds; performance.now() < until;);
  },
  async hash(passwords: number) {
    await Promise.all(Array.from({ length: passwords }, () => promisify(scrypt)("password", "salt", 64)));
  },
};

export interface StoreOrder {
  readonly type: keyof typeof ORDERS;
  readonly amount?: number;
}

process.once("disconnect", () => process.exit());
process.on("message", ({ type, amount = 0 }: StoreOrder) => {
  void Promise.resolve(ORDERS[type](amount)).then((answer) => process.send?.(answer ?? true));
});
process.send?.(true);
