/**
 * An orders service on a replicated SQLite. docs/guides/sqlite.md explains it, and examples/README.md starts three
 * members. This starts one:
 *
 *   node examples/orders/server.ts
 *   curl http://127.0.0.1:8501/orders --json '{"item":"teapot"}'
 *   curl http://127.0.0.1:8501/orders --json '{"item":"kettle"}' -H 'Authorization: Bearer ada'
 *
 * It has no real login. Put yours into login.ts.
 */
import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";
import { build, stop as stopBundler } from "esbuild";
import Fastify from "fastify";
import { AccessError, KeyReusedError, ProposalIndeterminateError, RaftError } from "rxraft";
import { bearerTokens, opsHandler, storeHandler } from "rxraft/ops";
import { db } from "./database.ts";
import { delivering, purging } from "./jobs.ts";
import { loginOf } from "./login.ts";
import { GUEST } from "./schema.ts";
import { ownUrl } from "./settings.ts";

const MAX_TEXT = 200;
const app = Fastify();

const text = { type: "string", minLength: 1, maxLength: MAX_TEXT };
const headers = { type: "object", properties: { "idempotency-key": text } };
const body = { type: "object", properties: { item: text }, required: ["item"] };
interface Route {
  Headers: { authorization?: string; "idempotency-key"?: string };
  Params: { id: string };
  Body: { item: string };
}

app.get<Route>("/orders", ({ headers }) => db.query("newest", undefined, { user: userOf(headers) }));
app.get<Route>("/orders/:id", async ({ headers, params }, reply) => {
  const order = await db.query("order", params.id, { user: userOf(headers) });
  return order ?? reply.code(404).send(new Error("there is no such order"));
});
app.post<Route>("/orders", { schema: { headers, body } }, async ({ headers, body }, reply) => {
  const { value: order } = await db.dispatch(["place", body.item], dispatchOptionsOf(headers));
  return reply.code(201).header("location", `/orders/${order.id}`).send(order);
});
app.post<Route>("/orders/:id/pay", { schema: { headers } }, async ({ headers, params }) => {
  return (await db.dispatch(["pay", params.id], dispatchOptionsOf(headers))).value;
});
app.post<Route>("/orders/:id/cancel", { schema: { headers } }, async ({ headers, params }) => {
  return (await db.dispatch(["cancel", params.id], dispatchOptionsOf(headers))).value;
});
app.setErrorHandler((error, _request, reply) => {
  if (error instanceof RaftError) reply.code(statusOf(error));
  throw error;
});

function userOf(headers: Route["Headers"]): string {
  const user = loginOf(headers);
  if (user === null) throw new AccessError("unauthorized", "the login is invalid; send Authorization: Bearer <name>");
  return user;
}

/** A key belongs to its user. Guests use the member's keys, or they would all share the limit of one user. */
function dispatchOptionsOf(headers: Route["Headers"]) {
  const [user, key] = [userOf(headers), headers["idempotency-key"]];
  return user === GUEST && key !== undefined ? { key } : { user, key };
}

/** After 503 or 504, callers repeat the call with the same key, on any member. After 504, it may have taken effect. */
function statusOf(error: RaftError): number {
  if (error instanceof KeyReusedError) return 422; // so that callers can tell it from a refusal
  const status = error.suggestedStatus ?? 500;
  return status < 500 || error instanceof ProposalIndeterminateError ? status : 503;
}

export const handler = storeHandler(db, {
  basePath: "/store",
  authorize({ headers }) {
    const user = loginOf(headers);
    return user === null ? null : { user, queries: ["newest", "online"], allow: isForPages };
  },
});

/** An action comes from the network, so it may be any plain data. */
function isForPages(action: unknown): boolean {
  const [name, argument, ...rest] = Array.isArray(action) ? (action as unknown[]) : [];
  const isText = typeof argument === "string" && argument !== "" && argument.length <= MAX_TEXT;
  const takesText = name === "place" || name === "pay" || name === "cancel";
  return rest.length === 0 && (takesText ? isText : name === "arrive" && !argument);
}

const token = process.env.RXRAFT_TOKEN;
const forOperators = token ? { authorize: bearerTokens({ admin: token }), inspect: true, sql: "write" as const } : {};
const ops = opsHandler(db, { basePath: "/raft", ...forOperators });
app.all("/store/*", handler).all("/raft", ops).all("/raft/*", ops);

const fileOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const html = await readFile(fileOf("index.html"));
const script = await build({ entryPoints: [fileOf("page.ts")], bundle: true, format: "esm", write: false });
await stopBundler(); // its process would keep 40 MiB
app.get("/", (_request, reply) => reply.type("text/html").send(html));
app.get("/page.js", (_request, reply) => reply.type("text/javascript").send(script.outputFiles[0]?.text));

/** Finishes the requests and jobs that are under way, because they need the database. */
async function shutDown(): Promise<void> {
  setInterval(() => app.server.closeIdleConnections(), 100).unref();
  setTimeout(() => app.server.closeAllConnections(), 10_000).unref();
  await Promise.all([app.close(), delivering.stop(), purging.stop()]);
  await db.stop();
}

db.state.subscribe({
  error: (error) => {
    console.error("the node has failed; the process manager starts it again:", error);
    process.exit(1);
  },
});
await app.listen({ host: process.env.HTTP_HOST ?? ownUrl.hostname, port: Number(ownUrl.port || 80) });
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => void shutDown());
console.log(`the page is at ${ownUrl.origin}/?user=ada`);
