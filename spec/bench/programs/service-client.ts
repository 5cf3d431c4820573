// Clients of the key-value service, each on a socket of its own. `node:http` would take more of the machine than the
// servers do.
import { once } from "node:events";
import { connect } from "node:net";
import { closedLoop, keyNames, KEYS, type LoadOrder, PAYLOAD_BYTES } from "../load.js";
import { obey } from "../orders.js";

export type ClientOrders = typeof ORDERS;

const NAMES = keyNames(KEYS);
const BODY = `Content-Length: ${PAYLOAD_BYTES}\r\n\r\n${"v".repeat(PAYLOAD_BYTES)}`;
let calls = 0;

const ORDERS = {
  async load(order: LoadOrder & { readonly to: string }) {
    const [method, rest] = order.isRead === true ? ["GET", "\r\n"] : ["PUT", BODY];
    const connections = await Promise.all(Array.from({ length: order.callers }, () => open(order.to)));
    const load = await closedLoop(order, async (caller) => {
      const key = NAMES[(calls += 1) % KEYS] ?? "";
      const status = await connections[caller]?.send(`${method} /kv/${key} HTTP/1.1\r\nHost: ${order.to}\r\n${rest}`);
      // A short run reads keys that it has not written yet.
      if (status === undefined || (status >= 300 && status !== 404))
        throw new Error(`${method} got ${status ?? "nothing"}`);
    });
    for (const connection of connections) connection.close();
    return load;
  },
};

interface Connection {
  /** Resolves with the status of the response, or with undefined if the connection has ended. */
  send(request: string): Promise<number | undefined>;
  close(): void;
}

async function open(address: string): Promise<Connection> {
  const [host = "", port] = address.split(":");
  const socket = connect({ host, port: Number(port), noDelay: true }).setEncoding("latin1");
  await once(socket, "connect");
  let received = "";
  let answer: (status?: number) => void = () => undefined;
  socket.on("data", (text: string) => {
    received += text;
    if (!isWhole(received)) return;
    answer(Number(received.slice("HTTP/1.1 ".length, "HTTP/1.1 200".length)));
    received = "";
  });
  socket.on("error", () => undefined).on("close", () => answer());
  return {
    send: (request) =>
      new Promise((resolve) => {
        answer = resolve;
        if (socket.destroyed) answer();
        else socket.write(request, "latin1");
      }),
    close: () => socket.destroy(),
  };
}

function isWhole(response: string): boolean {
  const bodyAt = response.indexOf("\r\n\r\n") + 4;
  if (bodyAt < 4) return false;
  const length = /content-length: (\d+)/i.exec(response.slice(0, bodyAt))?.[1];
  if (length !== undefined) return response.length >= bodyAt + Number(length);
  return !/chunked/i.test(response.slice(0, bodyAt)) || response.endsWith("0\r\n\r\n");
}

await obey(ORDERS);
