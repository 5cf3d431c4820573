/**
 * Runs a job on the leader only. When the leader stops, the job moves to the next leader. The events of all nodes show
 * how long this takes.
 *
 * Prints:
 *   … runs the job with token 2
 *   … stops
 *   … runs the job with token …
 *   … took over in … ms
 */
import { MemoryNetwork, MemoryStorage, ofType, openReplicated, whileLeader } from "rxraft";
import { firstValueFrom, lastValueFrom, map, merge, mergeMap, of, take } from "rxjs";

const network = new MemoryNetwork();
const peers = { a: "", b: "", c: "" };
const stores = await Promise.all(
  Object.keys(peers).map((id) =>
    openReplicated({
      node: { id, peers, storage: new MemoryStorage(), transport: network.transport() },
      reducer: (state: null) => state,
      initial: null,
    }),
  ),
);
/** Emits a store whenever the job starts on its node. */
const jobs = merge(
  ...stores.map((store) =>
    whileLeader(store, ({ fencingToken }) => {
      console.log(`${store.node.id} runs the job with token ${fencingToken}`);
      return of(store);
    }),
  ),
);

const events = merge(...stores.map((store) => store.events));
const takeover = firstValueFrom(
  events.pipe(
    ofType("LeadershipTransferStarted"),
    mergeMap((start) =>
      events.pipe(
        ofType("LeadershipEstablished"),
        map((end) => `${end.nodeId} took over in ${end.wallTime - start.wallTime} ms`),
      ),
    ),
  ),
);

await lastValueFrom(
  jobs.pipe(
    take(2), // the first leader, and the next one
    mergeMap(async (store, count) => {
      if (count > 0) return;
      console.log(`${store.node.id} stops`);
      await store.stop(); // hands leadership over, so that no election timeout passes
    }),
  ),
);
console.log(await takeover);
await Promise.all(stores.map((store) => store.stop()));
