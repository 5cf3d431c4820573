import { once } from "node:events";
import { request as httpRequest, type IncomingMessage, type ServerResponse } from "node:http";
import { text } from "node:stream/consumers";
import { msgpackCodec } from "../../../../lib/index.js";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { useFakeTimers } from "../../../support/fake-timers.js";
import { begin } from "../../../support/http-request.js";
import { ServedList } from "../../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => jest.useRealTimers());
afterEach(() => served[Symbol.asyncDispose]());

describe("a client that reads a view of 600 kB", () => {
  /** Each write of the member reaches the client after the time that the link needs for it, on the member's clock. */
  async function readAt(bytesPerSecond: number): Promise<string> {
    await served.member.dispatch("x".repeat(600_000));
    const handler = storeHandler(served.member, { authorize: () => "read" });
    const { url } = await served.listen((request, response) => {
      const write = response.write.bind(response);
      response.write = ((chunk: string, onWritten: () => void) => {
        const arrive = (): unknown => response.destroyed || response.writableEnded || write(chunk, onWritten);
        served.cluster.clock.schedule((1_000 * chunk.length) / bytesPerSecond, arrive);
        return false;
      }) as ServerResponse["write"];
      handler(request, response);
      setImmediate(() => response.flushHeaders());
    });
    const response = await begin(`${url}/stream?id=0123456789abcdef&owner=test`);
    let received = "";
    response.on("data", (chunk) => (received += String(chunk))).on("error", () => undefined);
    const afterGreeting = (): string => received.slice(received.indexOf("\n\n") + 2);
    while (!afterGreeting().includes("\n\n") && !response.closed) await served.cluster.advance(1_000);
    return afterGreeting();
  }

  it("gets it whole, although that takes 80 s", async () => {
    const [event = ""] = (await readAt(10_000)).split("\n\n");
    const frame = msgpackCodec().decode(Buffer.from(event.slice("data: ".length), "base64"));
    expect(frame).toMatchObject({ view: served.member.state.value });
  });

  it("is disconnected if next to nothing moves for 30 s", async () => {
    expect(await readAt(2_000)).toBe("");
  });
});

describe("a client that sends a request in parts, one every 9 s,", () => {
  async function sendIn(partBytes: number): Promise<string> {
    const { server, url } = await served.serve({ authorize: () => "write" });
    useFakeTimers();
    const calls = [{ type: "hello", timeoutMs: 1_000 }];
    const batch = { caller: { id: "0123456789abcdef", owner: "test" }, calls, padding: "x".repeat(60_000) };
    const body = Buffer.from(msgpackCodec().encode(batch)).toString("base64");
    const headers = { "Rxraft-Protocol": "1", "Content-Length": body.length };
    const request = httpRequest(`${url}/calls`, { method: "POST", headers, agent: false }).on("error", () => undefined);
    const answered = once(request, "response") as Promise<[IncomingMessage]>;
    request.flushHeaders();
    const [incoming, outgoing] = (await once(server, "request")) as [IncomingMessage, ServerResponse];
    for (let at = 0; at < body.length && !outgoing.headersSent; at += partBytes) {
      request.write(body.slice(at, at + partBytes));
      await once(incoming, "data");
      await jest.advanceTimersByTimeAsync(9_000);
    }
    const [response] = await answered;
    return `${String(response.statusCode)} ${await text(response)}`;
  }

  it("gets its answer", async () => expect(await sendIn(16 << 10)).toMatch(/^200 /));
  it("is refused if the parts are tiny", async () => expect(await sendIn(100)).toMatch(/^408 .*slow_client/));
});
