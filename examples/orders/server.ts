/**
 * An orders service on a replicated SQLite. docs/guides/sqlite.md explains it, and starts three members. This starts one:
 *
 *   npx tsx examples/orders/server.ts
 *   curl http://127.0.0.1:8501/orders --json '{"item":"teapot"}'
 *
 * It has no login. Put yours in front of /orders, and into `authorize`.
 */
import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import Fastify from "fastify";
import { ActionRefusedError, KeyReusedError, ProposalIndeterminateError, RaftError } from "rxraft";
import { bearerTokens, opsHandler, storeHandler } from "rxraft/ops";
import { db, ownUrl } from "./database.js";
import { delivering, purging } from "./jobs.js";

const MAX_TEXT = 200;
const app = Fastify();

const text = { type: "string", minLength: 1, maxLength: MAX_TEXT };
const headers = { type: "object", properties: { "idempotency-key": text } };
const body = { type: "object", properties: { item: text }, required: ["item"] };
interface Route {
  Headers: { "idempotency-key"?: string };
  Params: { id: string };
  Body: { item: string };
}

app.get("/orders", () => db.query("newest"));
app.get<Route>("/orders/:id", async ({ params }, reply) => {
  return (await db.query("order", params.id)) ?? reply.code(404).send(new Error("there is no such order"));
});
app.post<Route>("/orders", { schema: { headers, body } }, async ({ headers, body }, reply) => {
  const { value: order } = await db.dispatch(["place", body.item], { key: headers["idempotency-key"] });
  return reply.code(201).header("location", `/orders/${order.id}`).send(order);
});
app.post<Route>("/orders/:id/pay", { schema: { headers } }, async ({ headers, params }) => {
  return (await db.dispatch(["pay", params.id], { key: headers["idempotency-key"] })).value;
});
app.setErrorHandler((error, _request, reply) => {
  if (error instanceof RaftError) reply.code(statusOf(error));
  throw error;
});

/** After 504, the call may have taken effect: repeat it with the same key, on any member. */
function statusOf(error: RaftError): number {
  if (error instanceof ActionRefusedError) return 409;
  if (error instanceof KeyReusedError) return 422;
  return error instanceof ProposalIndeterminateError ? 504 : 503;
}

export const handler = storeHandler(db, {
  basePath: "/store",
  authorize({ headers }) {
    const user = /^Bearer ([a-z]{1,20})$/.exec(String(headers.authorization))?.[1];
    return user === undefined ? null : { user, queries: ["newest", "online"], allow: isForPages };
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
const forOperators = token ? { authorize: bearerTokens({ admin: token }), inspect: true } : {};
const ops = opsHandler(db, { basePath: "/raft", ...forOperators });
app.all("/store/*", handler).all("/raft", ops).all("/raft/*", ops);

const fileOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const html = await readFile(fileOf("index.html"));
const script = await build({ entryPoints: [fileOf("page")], bundle: true, format: "esm", write: false });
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
for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => void shutDown());
console.log(`the page is at ${ownUrl.origin}/?user=ada`);
