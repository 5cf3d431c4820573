// The process of a member whose reducer uses timers and wills, or of many idle pages with `presence`.
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import type * as Client from "../../../lib/remote/client/index.js";
import type * as Library from "../../../lib/index.js";
import type * as Ops from "../../../lib/ops/http/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import { closedLoop, type LoadOrder, PAYLOAD_BYTES } from "../load.js";
import { obey } from "../orders.js";
import type { StoreMemberTask } from "./store-member.js";

export type TimeTask = (StoreMemberTask & { readonly hasContext: boolean }) | Pick<StoreMemberTask, "build" | "token">;
export type TimeMemberOrders = Awaited<ReturnType<typeof memberOrders>>;
export type PagesOrders = Awaited<ReturnType<typeof pagesOrders>>;

interface State {
  readonly fired: number;
  readonly rows: Library.Table<string, string>;
}

type Action =
  | string
  /** Sets a timer for each of `times`. With `isCache`, each removes a row. */
  | { readonly type: "set"; readonly prefix: string; readonly times: readonly number[]; readonly isCache: boolean }
  | { readonly type: "here" }
  | { readonly type: "drop"; readonly key: string };

const TIMERS_PER_ACTION = 500;
/** The time for setting the timers of a burst. */
const LEAD_MS = 10_000;
const VALUE = "v".repeat(PAYLOAD_BYTES);

function reducer(state: State, action: Action, context?: Library.ReducerContext<Action>): State {
  if (typeof action === "string" || context === undefined) return state;
  if (action.type === "drop") return { fired: state.fired + 1, rows: state.rows.without(action.key) };
  if (action.type === "here") {
    const key = `tab/${context.client}`;
    context.whenGone(key, { type: "drop", key });
    return { ...state, rows: state.rows.with(key, context.user) };
  }
  let { rows } = state;
  action.times.forEach((time, at) => {
    const key = `${action.prefix}/${at}`;
    context.at(key, time, { type: "drop", key });
    if (action.isCache) rows = rows.with(key, "a cached value");
  });
  return { ...state, rows };
}

async function memberOrders({ build, node, port, token, hasContext }: Extract<TimeTask, { port: number }>) {
  const { ofType, openReplicated, Table } = (await import(`${build}index.js`)) as typeof Library;
  const { bearerTokens, storeHandler } = (await import(entryPointIn(build, "rxraft/ops"))) as typeof Ops;
  const initial: State = { fired: 0, rows: new Table() };
  const store = await openReplicated<State, Action>({ node, reducer, initial, context: hasContext });
  const server = createServer(storeHandler(store, { authorize: bearerTokens({ write: token }) }));
  await once(server.listen(port, "127.0.0.1"), "listening");
  return {
    leads: () => store.metrics.value.leadership?.established === true,
    progress: () => ({ index: store.metrics.value.committed.index, rows: store.state.value.rows.size }),
    load: (order: LoadOrder) => closedLoop(order, () => store.dispatch(VALUE)),

    /** Lets `count` timers become due within one second, beside a lone writer. */
    async burst({ count, isCache }: { count: number; isCache: boolean }) {
      const [from, target] = [Date.now() + LEAD_MS, store.state.value.fired + count];
      for (let first = 0; first < count; first += TIMERS_PER_ACTION) {
        const times = Array.from({ length: TIMERS_PER_ACTION }, (_, at) => from + (1000 * (first + at)) / count);
        await store.dispatch({ type: "set", prefix: `${first}`, times, isCache });
      }
      if (Date.now() > from) throw new Error(`setting the timers has taken more than ${LEAD_MS} ms`);
      await sleep(from - Date.now());
      let entries = 0;
      const counting = store.events.pipe(ofType("TimersFired")).subscribe(() => (entries += 1));
      const stop = new AbortController();
      const writing = closedLoop({ callers: 1, warmSeconds: 0, seconds: Infinity }, () => store.dispatch(VALUE), stop);
      while (store.state.value.fired < target) await sleep(5);
      const lateMs = Date.now() - from - 1000;
      stop.abort();
      const { slowestMs = NaN } = await writing;
      counting.unsubscribe();
      return { entries, lateMs, slowestMs };
    },
  };
}

async function pagesOrders({ build, token }: TimeTask) {
  const { connect } = (await import(entryPointIn(build, "rxraft/client"))) as typeof Client;
  return {
    /** Opens a page for each address, at a steady pace. */
    async open({ addresses, everyMs }: { addresses: readonly string[]; everyMs: number }) {
      const opening: Promise<unknown>[] = [];
      for (const address of addresses) {
        opening.push(connect(`http://${address}`, { token, state: false, presence: { type: "here" } }));
        await sleep(everyMs);
      }
      await Promise.all(opening);
    },
  };
}

const task = JSON.parse(process.argv[2] ?? "") as TimeTask;
await obey("node" in task ? await memberOrders(task) : await pagesOrders(task));
