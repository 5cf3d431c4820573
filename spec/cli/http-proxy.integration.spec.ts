import { once } from "node:events";
import http, { type RequestListener, type Server } from "node:http";
import https from "node:https";
import { type AddressInfo, connect } from "node:net";
import { pipeline } from "node:stream";
import { fetchWith, HttpClient, UnsentError } from "../../lib/cli/http-client.js";
import { Authority } from "../support/certificates.js";

/** No name server knows this name, so only the proxy can reach the member by it. */
const HOST = "member.invalid";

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
    if (request.url !== `${HOST}:443`) return void socket.end("HTTP/1.1 403 Forbidden\r\n\r\n");
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, connect(portOf(secureMember), "127.0.0.1"), socket, () => socket.destroy());
  });
  const servers = [member, secureMember, proxy];
  const portOf = (server: Server): number => (server.address() as AddressInfo).port;
  const credentials = { ca: authority.pem };

  let proxied: (string | undefined)[];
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
    const refused = client.send("POST", `https://${HOST}:8101/kv/a`);
    await expect(refused).rejects.toThrow(UnsentError);
    await expect(refused).rejects.toThrow("403 Forbidden");
  });
});
