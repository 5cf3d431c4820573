import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { Interruption } from "../../../lib/base/call.js";
import { type HttpResponse, request } from "../../../lib/remote/client/http.js";

describe.each(["node:http", "fetch"])("a client's request with %s", (way) => {
  let server: Server;
  let signal: Interruption;
  let fetches: jest.SpyInstance;
  beforeEach(() => {
    signal = new Interruption();
    fetches = jest.spyOn(globalThis, "fetch");
    if (way === "fetch") jest.spyOn(process, "getBuiltinModule").mockReturnValue(undefined);
  });
  afterEach(() => {
    jest.restoreAllMocks();
    server.close().closeAllConnections();
  });

  async function ask(listener: RequestListener, body?: string): Promise<HttpResponse> {
    server = createServer(listener);
    await once(server.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
    return request(url, { headers: { Authorization: "Bearer t" }, body, hasCookies: false, signal });
  }

  it("posts its body as text, and reads the answer", async () => {
    const response = await ask((incoming, outgoing) => {
      const { authorization, "content-type": type, "content-length": length } = incoming.headers;
      outgoing.writeHead(201, { "Content-Type": "application/json" });
      void text(incoming).then((body) =>
        outgoing.end(JSON.stringify([incoming.method, authorization, type, length, body])),
      );
    }, "abc");
    const chunks: Uint8Array[] = [];
    await response.read((chunk) => chunks.push(chunk));
    expect([response.status, response.header("content-type")]).toEqual([201, "application/json"]);
    const sent = ["POST", "Bearer t", expect.stringMatching(/^text\/plain/), "3", "abc"];
    expect(JSON.parse(String(Buffer.concat(chunks)))).toEqual(sent);
    expect(fetches).toHaveBeenCalledTimes(way === "fetch" ? 1 : 0);
  });

  it("follows no redirect", async () => {
    const response = await ask((_, outgoing) => outgoing.writeHead(307, { Location: "/elsewhere" }).end());
    response.cancel();
    expect(response.status).toBe(307);
  });

  it("fails if the body breaks off", async () => {
    const response = await ask((_, outgoing) => outgoing.write("half"));
    await expect(response.read(() => server.closeAllConnections())).rejects.toThrow(/aborted|terminated/);
  });

  it("fails with the exception of its reader", async () => {
    const response = await ask((_, outgoing) => outgoing.write("half"));
    await expect(response.read(() => JSON.parse("half") as unknown)).rejects.toThrow(/JSON/);
  });

  it("ends by its signal before the response", async () => {
    await expect(ask(() => signal.abort(null))).rejects.toThrow(/hang up|aborted/);
  });

  it("closes its connection when its signal aborts during the response", async () => {
    let closed: Promise<unknown> | undefined;
    const response = await ask((_, outgoing) => {
      closed = once(outgoing, "close");
      outgoing.write("half");
    });
    await expect(response.read(() => signal.abort(null))).rejects.toThrow(/aborted/);
    await expect(closed).resolves.toEqual([]);
  });
});
