/**
 * Three plain Raft nodes that book seats, each with a reporter, a `scan` and the operators' routes. Start it three times,
 * with the NODE_ID a, b and c, and the same RXRAFT_SECRET and RXRAFT_TOKEN. docs/watch/plain-node.md goes on from there.
 *
 *   NODE_ID=a node examples/plain-node.ts
 *   curl -X POST http://127.0.0.1:8102/book/7
 *
 * Prints:
 *   …
 *   process … is listening
 *   …
 */
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { describeEvent, ofType, openRaftNode, RaftError, type RaftEvent, type StateMachine } from "rxraft";
import { bearerTokens, opsHandler } from "rxraft/ops";
import { map, merge, scan, Subject } from "rxjs";

const peers = {
  a: { address: "127.0.0.1:7101", metadata: { http: "http://127.0.0.1:8101" } },
  b: { address: "127.0.0.1:7102", metadata: { http: "http://127.0.0.1:8102" } },
  c: { address: "127.0.0.1:7103", metadata: { http: "http://127.0.0.1:8103" } },
};
const id = (process.env.NODE_ID ?? "a") as keyof typeof peers;
const authorize = bearerTokens({ admin: process.env.RXRAFT_TOKEN });

let free = 10;
const stateMachine: StateMachine<number, string> = {
  apply: (batch) =>
    batch.map(({ command: seats }) => {
      if (!Number.isInteger(seats) || seats < 1 || seats > free) return `refused, ${free} free`;
      free -= seats;
      return `booked, ${free} free`;
    }),
  snapshot: () => new Blob([JSON.stringify(free)]).stream(),
  copiesState: true, // so bookings don't wait for a snapshot
  restore: async (chunks) => void (free = (await json(chunks)) as number),
  reset: () => void (free = 10),
};

const reporter = new Subject<RaftEvent>();
const news = reporter.pipe(ofType("PeerUnreachable", "PeerRecovered", "ElectionStarted", "NewLeader"));
const leaders = reporter.pipe(
  ofType("NewLeader"),
  scan((count) => count + 1, 0),
);
merge(news.pipe(map(describeEvent)), leaders.pipe(map((count) => `leaders so far: ${count}`))).subscribe({
  next: console.log,
  error: console.error,
});

const secret = process.env.RXRAFT_SECRET;
const node = await openRaftNode({ id, peers, secret, dataDir: `./data/seats-${id}`, stateMachine, reporter });

const operators = opsHandler(node, { authorize });
const server = createServer((request, response) => {
  const seats = request.method === "POST" && /^\/book\/(\d+)$/.exec(request.url ?? "")?.[1];
  if (!seats) return operators(request, response);
  node.propose(Number(seats)).then(
    ({ value }) => response.end(`${value}\n`),
    (error: unknown) => {
      const status = error instanceof RaftError ? error.suggestedStatus : undefined;
      response.writeHead(status ?? 500).end(`${String(error)}\n`);
    },
  );
});
const { hostname, port } = new URL(peers[id].metadata.http);
server.listen(Number(port), hostname, () => console.log(`process ${process.pid} is listening`));

const shutDown = () => void node.stop().finally(() => server.close().closeAllConnections());
process.on("SIGINT", shutDown).on("SIGTERM", shutDown);
