// The process of a member that has a counter, or its rows in a `Table` or in SQLite. Or of pages that follow queries.
import { once } from "node:events";
import { createServer } from "node:http";
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { filter, firstValueFrom, type Observable, timeout } from "rxjs";
import type * as Client from "../../../lib/remote/client/index.js";
import type * as Library from "../../../lib/index.js";
import type * as Ops from "../../../lib/ops/http/index.js";
import type * as Sqlite from "../../../lib/open/sqlite/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import { closedLoop, loadOf, type LoadOrder, timeOf } from "../load.js";
import { obey } from "../orders.js";
import type { StoreMemberTask } from "./store-member.js";

export type Kind = "counter" | "table" | "sqlite";
export type DataTask = MemberTask | Pick<StoreMemberTask, "build" | "token">;
export type DataMemberOrders = Awaited<ReturnType<typeof memberOrders>>;
export type ReadersOrders = Awaited<ReturnType<typeof readersOrders>>;

type MemberTask = StoreMemberTask & { readonly kind: Kind; readonly rows: number };

interface Row {
  readonly id: number;
  readonly edition: number;
  readonly text: string;
}

type Action = readonly ["put", rows: readonly Row[]];

const TEXT = "v".repeat(100);
const ROWS_PER_ANSWER = 20;
const ROWS_PER_FILL = 1_000;
/** A prime. Steps of this size reach all rows, and never two neighbours in turn. */
const STRIDE = 7_919;
const PATIENT = { timeoutMs: 60_000 };

/** Each member decodes the action, so each of its rows has a text of its own. */
function rowOf(id: number, edition = 0): Row {
  return { id, edition, text: TEXT };
}

async function openStore({ build, node, kind }: MemberTask) {
  const { openReplicated, Table } = (await import(`${build}index.js`)) as typeof Library;
  if (kind === "counter") return openReplicated<number, Action>({ node, initial: 0, reducer: (sum) => sum + 1 });
  if (kind === "table")
    return openReplicated({
      node,
      initial: new Table<Row, number>(),
      reducer: (state, [, rows]: Action) => rows.reduce((table, row) => table.with(row.id, row), state),
      queries: { page: ({ state }, from: number) => state.range({ from, limit: ROWS_PER_ANSWER }) },
    });
  const { openDatabase } = (await import(entryPointIn(build, "rxraft/sqlite"))) as typeof Sqlite;
  return openDatabase({
    node,
    migrations: ["CREATE TABLE rows (id INTEGER PRIMARY KEY, edition INTEGER, text TEXT)"],
    transactions: {
      put({ sql }, rows: readonly Row[]) {
        for (const { id, edition, text } of rows) sql`REPLACE INTO rows VALUES (${id}, ${edition}, ${text})`;
      },
    },
    queries: {
      page: ({ sql }, from: number) => sql`SELECT * FROM rows WHERE id >= ${from} ORDER BY id LIMIT ${ROWS_PER_ANSWER}`,
    },
  });
}

async function memberOrders(task: MemberTask) {
  const { bearerTokens, storeHandler } = (await import(entryPointIn(task.build, "rxraft/ops"))) as typeof Ops;
  const store = (await openStore(task)) as Library.ReplicatedStore<unknown, Action>;
  const server = createServer(storeHandler(store, { authorize: bearerTokens({ write: task.token }) }));
  await once(server.listen(task.port, "127.0.0.1"), "listening");
  let writes = 0;
  const write = () => store.dispatch(["put", [rowOf(((writes += 1) * STRIDE) % task.rows)]]);
  return {
    leads: () => store.metrics.value.leadership?.established === true,
    catchUp: async () => void (await store.read(PATIENT)),

    async fill() {
      for (let id = 0; id < task.rows; id += ROWS_PER_FILL)
        await store.dispatch(["put", Array.from({ length: ROWS_PER_FILL }, (_, at) => rowOf(id + at))], PATIENT);
    },

    load: (order: LoadOrder) => closedLoop(order, write),

    /** The pause includes garbage collection. */
    async snapshot() {
      await write();
      const pauses = monitorEventLoopDelay({ resolution: 1 });
      pauses.enable();
      await sleep(5); // the first sample only starts the clock
      const wholeMs = await timeOf(() => store.node.takeSnapshot(PATIENT));
      await sleep(5);
      pauses.disable();
      return { pauseMs: pauses.max / 1e6, wholeMs };
    },
  };
}

async function readersOrders({ build, token }: DataTask) {
  const { connect } = (await import(entryPointIn(build, "rxraft/client"))) as typeof Client;
  type Page = Client.RemoteStore<never, Action> & { follow(name: "page", from: number): Observable<readonly Row[]> };
  const open = async (address: string) => (await connect(`http://${address}`, { token, state: false })) as Page;
  const answers: Observable<readonly Row[]>[] = [];
  let writer: Page;
  let edition = 0;

  /** From a write until the one page that has its row shows it. */
  const change = (): Promise<number> => {
    const written = (edition += 1);
    const page = (written * STRIDE) % answers.length;
    const shown = (answers[page] as Observable<readonly Row[]>).pipe(
      filter(([row]) => (row?.edition ?? 0) >= written),
      timeout(PATIENT.timeoutMs),
    );
    const action: Action = ["put", [rowOf(page * ROWS_PER_ANSWER, written)]];
    return timeOf(() => Promise.all([firstValueFrom(shown), writer.dispatch(action)]));
  };

  return {
    /** Opens a page for each address. Each follows rows that no other does. */
    async open({ addresses, writeTo }: { addresses: readonly string[]; writeTo: string }) {
      writer = await open(writeTo);
      for (const address of addresses) {
        const answer = (await open(address)).follow("page", answers.length * ROWS_PER_ANSWER);
        answer.subscribe();
        await firstValueFrom(answer);
        answers.push(answer);
      }
    },

    /** Writes at a steady pace, however long the answers take. */
    async change({ seconds, everyMs }: { seconds: number; everyMs: number }) {
      const latencies: Promise<number>[] = [];
      while (latencies.length * everyMs < 1000 * seconds) {
        latencies.push(change());
        await sleep(everyMs);
      }
      return loadOf(1000 / everyMs, await Promise.all(latencies));
    },
  };
}

const task = JSON.parse(process.argv[2] ?? "") as DataTask;
await obey("node" in task ? await memberOrders(task) : await readersOrders(task));
