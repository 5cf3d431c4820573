/**
 * A service under pm2 that hands out ticket numbers, none twice and none left out, also during `pm2 reload`. Every
 * worker connects to the store. The first three workers are also its members.
 *
 *   export STORE_TOKEN=$(openssl rand -hex 16) RXRAFT_SECRET=$(openssl rand -hex 32)
 *   npx pm2 start examples/pm2/ecosystem.config.cjs
 *   curl -X POST http://127.0.0.1:8700
 *   npx pm2 reload tickets --parallel 1
 *
 * A reload starts the new worker first, and stops the old one only when the new one listens. Until then, the old one has
 * the member's directory and ports. That is why a worker serves through `connect`, and starts its member on the side.
 *
 * Without `--parallel 1`, pm2 replaces two workers at a time. Requests then wait until a majority is back.
 */
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { Server as TcpServer } from "node:net";
import { defer, firstValueFrom, retry } from "rxjs";
import { openReplicated } from "rxraft";
import { connect } from "rxraft/client";
import { bearerTokens, storeHandler } from "rxraft/ops";

const peers = { 0: "127.0.0.1:7701", 1: "127.0.0.1:7702", 2: "127.0.0.1:7703" };
const urls = ["http://127.0.0.1:8701", "http://127.0.0.1:8702", "http://127.0.0.1:8703"];
const { NODE_APP_INSTANCE: id = "0", STORE_TOKEN: token, RXRAFT_SECRET: secret } = process.env;

process.on("unhandledRejection", crash); // pm2 would only log it, and keep a worker that does nothing

const ownUrl = urls[Number(id)];
const member = ownUrl === undefined ? null : startMember(new URL(ownUrl));
const store = await connect<number, "draw", number>(urls, { token, state: false });
await store.read(); // waits for a majority, so that a reload goes on only while the cluster works

const app = createServer((request, response) => {
  if (request.method !== "POST") return void response.writeHead(405, { Allow: "POST" }).end();
  // A shutdown waits for every connection that is in use, so tell its client to open another one.
  const reply = (status: number, text: string) =>
    response.writeHead(status, app.listening ? {} : { Connection: "close" }).end(`${text}\n`);
  store.dispatch("draw").then(
    ({ value }) => reply(200, String(value)),
    (error: unknown) => reply(503, String(error)),
  );
});
const { hostname, port } = new URL("http://127.0.0.1:8700");
app.listen(Number(port), hostname); // all workers share this port

process.once("SIGINT", () => void shutDown()); // pm2's signal to stop

async function startMember({ hostname: host, port }: URL): Promise<{ stop(): Promise<void> }> {
  const open = () =>
    openReplicated({
      node: { id, peers, secret, clusterId: "tickets", dataDir: `./data/tickets-${id}` },
      reducer: (last: number, _action: "draw") => last + 1,
      initial: 0,
      result: (last) => last,
    });
  // This fails until the old worker has stopped its member.
  const replicated = await firstValueFrom(defer(open).pipe(retry({ delay: 250, count: 120 })));
  replicated.state.subscribe({ error: crash });
  const server = createServer(storeHandler(replicated, { authorize: bearerTokens({ write: token }) }));
  server.listen({ host, port: Number(port), exclusive: true }); // not shared, so pm2 doesn't take it for the service's
  console.log(`worker ${id} is a member`);
  return { stop: () => close(server).then(() => replicated.stop()) };
}

/** The requests in progress need the store, and the store needs the members. */
async function shutDown(): Promise<void> {
  // On Node.js 26, `app.close()` would reset each connection whose first request has yet to be read.
  // So only stop listening, and give the open connections 3 s to send a request.
  TcpServer.prototype.close.call(app);
  setTimeout(() => app.closeIdleConnections(), 3000);
  await once(app, "close");
  await store.stop();
  await (await member)?.stop();
  process.exit(0); // the channel to pm2 would keep the process alive
}

async function close(server: Server): Promise<void> {
  await once(server.close(), "close");
}

function crash(error: unknown): void {
  console.error(error);
  process.exit(1);
}
