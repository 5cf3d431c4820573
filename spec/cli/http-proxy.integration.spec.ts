import { once } from "node:events";
import http, { type RequestListener, type Server } from "node:http";
import https from "node:https";
import { type AddressInfo, connect } from "node:net";
import { type Duplex, pipeline } from "node:stream";
import { fetchWith, HttpClient, UnsentError } from "../../lib/cli/http-client.js";
import { request as requestOfClient } from "../../lib/remote/client/http.js";
import { Authority } from "../support/certificates.js";

/** No name server knows this name, so only the proxy can reach the member by it. */
const HOST = "member.invalid";
/** The port tells the proxy how to fail. */
const PORTS = { refused: 1, silentProxy: 2, silentMember: 3 };

describe("the command, with the proxy of Node.js's settings", () => {
  const authority = new Authority("test");
  const answer: RequestListener = (_, response) => response.end("from the member");
  const member = http.createServer(answer);
  const secureMember = https.createServer(authority.issue({ name: HOST, hosts: [HOST] }), answer);
  const proxy = http.createServer((request, response) => {
    proxied.push(request.url);
    answer(request, response);
  });
  proxy.on("connect", (request, socket) => {
    proxied.push(request.url);
    tunnels.push(socket);
    if (request.url === `${HOST}:${PORTS.refused}`) return void socket.end("HTTP/1.1 403 Forbidden\r\n\r\n");
    if (request.url === `${HOST}:${PORTS.silentProxy}`) return;
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    if (request.url === `${HOST}:${PORTS.silentMember}`) return;
    pipeline(socket, connect(portOf(secureMember), "127.0.0.1"), socket, () => socket.destroy());
  });
  const servers = [member, secureMember, proxy];
  const portOf = (server: Server): number => (server.address() as AddressInfo).port;
  const credentials = { ca: authority.pem };

  let proxied: (string | undefined)[];
  const tunnels: Duplex[] = [];
  let client: HttpClient;
  let restore: () => void;
  beforeAll(() => Promise.all(servers.map((server) => once(server.listen(0, "127.0.0.1"), "listening"))));
  beforeEach(() => {
    const url = `http://127.0.0.1:${portOf(proxy)}`;
    restore = http.setGlobalProxyFromEnv({ HTTP_PROXY: url, HTTPS_PROXY: url });
    [proxied, client] = [[], new HttpClient(1, 60_000, credentials)];
  });
  afterEach(() => {
    client.close();
    for (const tunnel of tunnels.splice(0)) tunnel.destroy();
    restore();
  });
  afterAll(() => {
    for (const server of servers) server.close().closeAllConnections();
  });

  /** Sends a request, and then one as for a stream of events. */
  async function askTwice(url: string): Promise<void> {
    expect((await client.send("GET", url)).body.toString()).toBe("from the member");
    const response = await fetchWith(credentials)(url, { signal: new AbortController().signal });
    expect(await response.text()).toBe("from the member");
  }

  it("sends plain requests to the proxy", async () => {
    await askTwice(`http://${HOST}/healthz`);
    expect(proxied).toEqual([`http://${HOST}/healthz`, `http://${HOST}/healthz`]);
  });

  it("sends HTTPS through a tunnel", async () => {
    await askTwice(`https://${HOST}/healthz`);
    expect(proxied).toEqual([`${HOST}:443`, `${HOST}:443`]);
  });

  it.each(["127.0.0.1", "localhost"])("reaches %s directly", async (host) => {
    await askTwice(`http://${host}:${portOf(member)}/healthz`);
    expect(proxied).toEqual([]);
  });

  it("knows that a request was not sent if the proxy refuses its tunnel", async () => {
    const refused = client.send("POST", `https://${HOST}:${PORTS.refused}/kv/a`);
    await expect(refused).rejects.toThrow(UnsentError);
    await expect(refused).rejects.toThrow("403 Forbidden");
  });

  describe.each(["silentProxy", "silentMember"] as const)("and a tunnel that never opens (%s)", (fault) => {
    const url = `https://${HOST}:${PORTS[fault]}/kv/a`;

    it("keeps its time limit, and knows that the request was not sent", async () => {
      const late = client.send("POST", url, { timeoutMs: 20 });
      await expect(late).rejects.toThrow(UnsentError);
      await expect(late).rejects.toThrow("no answer within 20 ms");
    });

    it("ends a stream, and the request of a remote store, when they are aborted", async () => {
      const controller = new AbortController();
      const { signal } = controller;
      const requests = [
        fetchWith(credentials)(url, { signal }),
        requestOfClient(url, { headers: {}, body: undefined, hasCookies: false, signal }),
      ];
      await once(proxy, "connect");
      controller.abort();
      expect(await Promise.allSettled(requests)).toMatchObject([{ status: "rejected" }, { status: "rejected" }]);
    });
  });
});
