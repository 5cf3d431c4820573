import { once } from "node:events";
import { type ClientHttp2Session, connect, createServer, type IncomingHttpHeaders } from "node:http2";
import { text } from "node:stream/consumers";
import { createParser } from "eventsource-parser";
import { msgpackCodec } from "../../../../lib/index.js";
import { opsHandler, storeHandler } from "../../../../lib/ops/http/index.js";
import { ServedList, urlOf } from "../../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

async function sessionWith(handler: unknown): Promise<ClientHttp2Session> {
  const server = createServer(handler as never);
  await once(server.listen(0, "127.0.0.1"), "listening");
  const session = connect(urlOf(server as never));
  served.atEnd(() => (session.destroy(), server.close()));
  return session;
}

describe("on node:http2", () => {
  it.each([
    ["storeHandler", storeHandler as unknown as typeof opsHandler],
    ["opsHandler", opsHandler],
  ])("%s answers only under its allowedHosts", async (_, handlerOf) => {
    const options = { authorize: () => "read" as const, allowedHosts: ["app.example.com"] };
    const session = await sessionWith(handlerOf(served.member, options));
    const ask = async (authority: string): Promise<string> => {
      const stream = session.request({ ":path": "/", ":authority": authority });
      const [headers] = (await once(stream, "response")) as [IncomingHttpHeaders];
      return `${String(headers[":status"])} ${await text(stream)}`;
    };
    expect(await ask("app.example.com:8443")).toMatch(/^200 /);
    expect(await ask("other.example.com")).toMatch(/^403 .*host_not_allowed/);
  });

  it("a stream brings a long view, and its reason to end", async () => {
    const view = ["x".repeat(300_000)];
    const handler = storeHandler(served.member, { authorize: () => ({ user: "ada", view: () => view }) });
    const stream = (await sessionWith(handler)).request({ ":path": "/stream?id=0123456789abcdef&owner=test" });
    const frames: unknown[] = [];
    const parser = createParser({
      onEvent({ data }) {
        frames.push(msgpackCodec().decode(Buffer.from(data, "base64")));
        if (frames.length === 2) handler.close();
      },
    });
    for await (const chunk of stream) parser.feed(String(chunk));
    expect(frames).toMatchObject([
      { type: "greeting" },
      { view },
      { type: "end", error: { message: "the member is stopping" } },
    ]);
  });
});
