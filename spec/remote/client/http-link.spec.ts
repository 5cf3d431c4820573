import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { fromBase64 } from "../../../lib/base/base64.js";
import { Interruption } from "../../../lib/base/call.js";
import { HttpLink } from "../../../lib/remote/client/http-link.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import type { Call } from "../../../lib/remote/member/protocol.js";

test("a release leaves while a member holds back the renewals of other locks", async () => {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const link = new HttpLink(url, { id: "id", owner: "owner" });
  const ended = new Interruption();
  const answers: Promise<unknown>[] = [];
  const arrivalOf = async (call: Call): Promise<unknown> => {
    answers.push(link.call(call, ended));
    const [incoming] = (await once(server, "request")) as [IncomingMessage];
    return msgpackCodec<unknown>().decode(fromBase64(await text(incoming)));
  };
  try {
    for (const name of ["a", "b"])
      await arrivalOf({ type: "claim", name, id: "1", token: 1, ttlMs: 1000, timeoutMs: 1 });
    const release = { type: "release", name: "c", id: "1", timeoutMs: 1 } as const;
    expect(await arrivalOf(release)).toMatchObject({ calls: [release] });
  } finally {
    ended.abort(null);
    await Promise.allSettled(answers);
    server.close().closeAllConnections();
  }
});
