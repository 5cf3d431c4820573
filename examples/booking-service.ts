/**
 * An HTTP service of three processes that needs no database, and never books a seat twice. Start it three times, with
 * the NODE_ID a, b and c. Each process takes bookings:
 *
 *   NODE_ID=a node examples/booking-service.ts
 *   curl -X POST 'http://127.0.0.1:8201/book?seats=2'
 *
 * Prints:
 *   open for bookings at http://…/book
 */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { ActionRefusedError, ProposalIndeterminateError, RaftError, openReplicated, waitFor } from "rxraft";

const nodes = {
  a: { raft: "127.0.0.1:7201", http: "127.0.0.1:8201" },
  b: { raft: "127.0.0.1:7202", http: "127.0.0.1:8202" },
  c: { raft: "127.0.0.1:7203", http: "127.0.0.1:8203" },
};
const id = (process.env.NODE_ID ?? "a") as keyof typeof nodes;

const store = await openReplicated({
  node: {
    id,
    clusterId: "booking",
    peers: { a: nodes.a.raft, b: nodes.b.raft, c: nodes.c.raft },
    dataDir: `./data/${id}`,
  },
  reducer: (free: number, seats: number) => {
    if (seats > free) throw new Error(`only ${free} seats are free`);
    return free - seats;
  },
  initial: 100,
  result: (free) => free,
});
store.events.subscribe({
  error: (error) => {
    console.error("the node has failed; the process manager starts it again:", error);
    process.exit(1);
  },
});

const server = createServer((request, response) => {
  book(request).then(
    (free) => answer(response, 200, `${free} seats are free`),
    (error: unknown) => answer(response, statusOf(error), error instanceof Error ? error.message : String(error)),
  );
});

/** Books the seats that a POST asks for, and resolves with the number of free seats. */
async function book(request: IncomingMessage): Promise<number> {
  const seats = Number(new URL(request.url ?? "/", "http://localhost").searchParams.get("seats") ?? 1);
  if (!Number.isInteger(seats) || seats < 1) throw new RangeError(`seats must be a whole number from 1, not ${seats}`);
  if (request.method !== "POST") return await store.read();
  return (await store.dispatch(seats)).value;
}

/** With status 504, the seats may or may not be booked. With 409 and 503, they are not booked. */
function statusOf(error: unknown): number {
  if (error instanceof RangeError) return 400;
  if (error instanceof ActionRefusedError) return 409;
  if (error instanceof ProposalIndeterminateError) return 504;
  return error instanceof RaftError ? 503 : 500;
}

function answer(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { "content-type": "text/plain" }).end(`${text}\n`);
}

await waitFor(store, ({ leaderId }) => leaderId !== null);
const [host, port] = nodes[id].http.split(":");
server.listen(Number(port), host, () => console.log(`open for bookings at http://${nodes[id].http}/book`));

process.on("SIGTERM", () => {
  setTimeout(() => server.closeAllConnections(), 5_000).unref(); // a silent connection would keep the server open
  server.close(() => void store.stop());
  server.closeIdleConnections();
});
