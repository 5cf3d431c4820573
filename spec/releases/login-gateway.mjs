// Stands between the clients of one-user-clients.mjs and the members. It knows the logins, and causes faults.
import { once } from "node:events";
import { createServer, request } from "node:http";
import { sleep } from "./common.mjs";

/** The network and the logins of one browser or server. */
export class Site {
  /** Maps each valid token to its user. */
  sessions = new Map();
  /** The token that a request without Authorization has, as a browser's cookie. */
  cookie = null;
  grant = 0;
  isDown = false;
  delayMs = 0;
  /** The responses that are under way. */
  open = new Set();

  cutConnections() {
    for (const response of this.open) response.destroy();
  }
}

/** Resolves with its URL. The path `/<site>/<member>` leads to the store of that member. */
export async function openGateway(sites, ports) {
  const server = createServer(async (incoming, response) => {
    const [, siteId, member, ...path] = incoming.url.split("/");
    const site = sites[siteId];
    const user = site.sessions.get(incoming.headers.authorization?.slice("Bearer ".length) ?? site.cookie);
    const headers = { ...incoming.headers, "x-user": user, "x-grant": site.grant };
    if (site.isDown || user === undefined) return response.writeHead(site.isDown ? 502 : 401).end();
    site.open.add(response.once("close", () => site.open.delete(response)));
    await sleep(site.delayMs);
    if (response.destroyed) return;
    const target = {
      host: "127.0.0.1",
      port: ports[member],
      method: incoming.method,
      path: `/store/${path.join("/")}`,
    };
    const outgoing = request({ ...target, headers }, (answer) => {
      answer.on("error", () => response.destroy()).pipe(response.writeHead(answer.statusCode, answer.headers));
    });
    incoming.pipe(outgoing.on("error", () => response.destroy()));
    response.once("close", () => response.writableFinished || outgoing.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}
