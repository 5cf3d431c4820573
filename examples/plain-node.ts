/**
 * A Raft node with a state machine of your own, and its events as a stream. The guide is docs/watch/plain-node.md.
 *
 * Prints:
 *   a leads term 2
 *   booked, refused
 *   the leader has applied entry …, and 3 seats are free
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { ofType, openRaftNode, waitFor, type RaftEvent, type StateMachine } from "rxraft";
import { map, Subject } from "rxjs";

let free = 10;
const stateMachine: StateMachine<number, "booked" | "refused"> = {
  apply: (batch) =>
    batch.map(({ command: seats }) => {
      if (!Number.isInteger(seats) || seats < 1 || seats > free) return "refused"; // an exception would stop the node
      free -= seats;
      return "booked";
    }),
  snapshot: () => new Blob([JSON.stringify(free)]).stream(),
  restore: async (chunks) => void (free = (await json(chunks)) as number),
  reset: () => void (free = 10),
};

const notices = new Subject<string>(); // a stream of your application
notices.subscribe({ next: console.log, error: console.error });

const reporter = new Subject<RaftEvent>(); // gets every event of the node, and completes with it
const leaders = reporter.pipe(ofType("NewLeader"));
leaders.pipe(map(({ leaderId, term }) => `${leaderId} leads term ${term}`)).subscribe(notices);

const dataDir = mkdtempSync(join(tmpdir(), "seats-")); // a real node keeps its directory
const node = await openRaftNode({ id: "a", peers: { a: "127.0.0.1:7101" }, dataDir, stateMachine, reporter });
await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 30_000 });

const [first, second] = [await node.propose(7), await node.propose(7)];
notices.next(`${first.value}, ${second.value}`);

const { role, applied } = node.metrics.value; // the scan of all events so far
notices.next(`the ${role} has applied entry ${applied.index}, and ${free} seats are free`);
await node.stop();
rmSync(dataDir, { recursive: true });
