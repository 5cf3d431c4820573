import { EncodingError, messageOf, RaftError } from "../../../base/errors.js";
import { MAX_PAGE_ITEMS } from "../../../remote/watch/inspection.js";
import {
  badParameter,
  countParam,
  type Exchange,
  HttpProblem,
  paramsOf,
  READ_PARAMS,
  readOptionsOf,
} from "../exchange.js";
import type { OpsService, Routes } from "../handler.js";
import { refuseStream } from "../server-sent-events.js";
import { cut } from "./excerpt.js";
import { DEFAULT_PAGE_ITEMS, type InspectedStore, type Inspector } from "./inspector.js";
import { keysOf, pageOf, type Selection } from "./value-page.js";

const PAGE_PARAMS = ["path", "offset", "limit", ...READ_PARAMS];
const MAX_MESSAGE = 1_000;

/** The routes of `inspect: true`. They show the application's data, so even reading needs the role `admin`. */
export function inspectRoutes(inspector: Inspector): Routes {
  const { store } = inspector;
  return {
    "/transitions": {
      help: "GET: the store's transitions as server-sent events; ?match= keeps those with all these words, ?since=start includes past ones; the header Last-Event-ID resumes a stream, at any member",
      readBy: "admin",
      GET: (exchange) => inspector.openStream(exchange),
      refuse: refuseStream,
    },
    "/transitions.json": {
      help: "GET: the latest transitions, newest first; ?match= keeps those with all these words; ?through= and ?limit= choose the page",
      readBy: "admin",
      GET: (exchange) => inspector.sendPage(exchange),
    },
    "/state.json": {
      help: "GET: a page of the state; ?path=state.users selects a part; ?offset= and ?limit= choose the page",
      readBy: "admin",
      GET: (exchange, service) => service.admission.admit(0, () => sendState(store, exchange, service)),
    },
    "/query.json": {
      help: "GET: a page of the answer to the query ?name=, with the JSON in ?argument=; ?path=answer.0 selects a part; ?offset= and ?limit= choose the page",
      readBy: "admin",
      GET: (exchange, service) => service.admission.admit(0, () => sendAnswer(store, exchange, service)),
    },
  };
}

async function sendState(store: InspectedStore, exchange: Exchange, { node, limits }: OpsService): Promise<void> {
  const params = paramsOf(exchange.query, PAGE_PARAMS);
  const selection = selectionOf(params, "state");
  await store.served.read({ ...readOptionsOf(params, "linearizable", limits.callTimeoutMs), signal: exchange.gone });
  const { state, index } = store.served.shown.value;
  exchange.set("Cache-Control", "no-store");
  exchange.json({ node: node.id, index, ...pageOf(state, selection) });
}

async function sendAnswer(store: InspectedStore, exchange: Exchange, { node, limits }: OpsService): Promise<void> {
  const params = paramsOf(exchange.query, ["name", "argument", ...PAGE_PARAMS]);
  const selection = selectionOf(params, "answer");
  const name = queryNameOf(params, store.served.queries.names);
  const options = { ...readOptionsOf(params, "linearizable", limits.callTimeoutMs), signal: exchange.gone };
  const answer = await store.served.query(name, argumentOf(params), options).catch((error: unknown) => {
    if (exchange.gone.aborted || (error instanceof RaftError && !(error instanceof EncodingError))) throw error;
    throw new HttpProblem(409, "query_failed", `the query ${name} has failed: ${cut(messageOf(error), MAX_MESSAGE)}`);
  });
  exchange.set("Cache-Control", "no-store");
  exchange.json({ node: node.id, ...pageOf(answer, selection) });
}

/** @throws {HttpProblem} 400 */
function selectionOf(params: ReadonlyMap<string, string>, root: string): Selection {
  const offset = params.get("offset") ?? "0";
  if (!/^\d{1,15}$/.test(offset)) throw badParameter(`offset is ${JSON.stringify(offset)}; allowed: an integer from 0`);
  const limit = countParam(params, "limit", DEFAULT_PAGE_ITEMS, MAX_PAGE_ITEMS);
  return { root, keys: keysOf(params.get("path") ?? root, root), offset: Number(offset), limit };
}

/** @throws {HttpProblem} 404 */
function queryNameOf(params: ReadonlyMap<string, string>, names: readonly string[]): string {
  const name = params.get("name") ?? "";
  if (names.includes(name)) return name;
  const known = names.length === 0 ? "the store has no option `queries`" : `it has ${names.join(", ")}`;
  throw new HttpProblem(404, "no_such_query", `this member has no query ${JSON.stringify(name)}; ${known}`);
}

/** @throws {HttpProblem} 400 */
function argumentOf(params: ReadonlyMap<string, string>): unknown {
  const text = params.get("argument");
  try {
    return text === undefined ? undefined : JSON.parse(text);
  } catch {
    throw badParameter('the argument is not JSON; write a string with its quotes, like "ann"');
  }
}
