// TypeScript written against release 7263acce. It is compiled, not run.
// program: a store with a result and versions
import * as raft from "rxraft";
import { opsHandler } from "rxraft/ops";
import { FakeNode, testEvent } from "rxraft/testing";
const store: raft.ReplicatedStore<number, number, string> = await raft.openReplicated({
  node: { id: "a", dataDir: "d", secret: process.env.SECRET, founding: "manual" },
  reducer: (sum: number, by: number) => sum + by,
  initial: 0,
  result: (sum, _by, previous) => `${previous} to ${sum}`,
  version: 1,
  versionOf: (by) => (by < 0 ? 1 : 0),
});
const options: raft.CallOptions = { timeoutMs: 100, signal: AbortSignal.timeout(100) };
export const text: string = (await store.dispatch(1, options)).value;
export const format: number | undefined = store.metrics.getValue().versions?.agreed.format;
export const handler = opsHandler(store, { authorize: () => "read", onAccess: ({ denial }) => void denial });
// program: jobs, and the context of a slot
export const jobs: raft.Job[] = [
  raft.whileLeader(new FakeNode(), async function* ({ fencingToken }) {
    yield fencingToken;
  }),
  raft.onSchedule(store, "0 3 * * *", ({ slot, attempt, fencingToken }) => [slot, attempt, fencingToken], {
    name: "n",
  }),
];
export const event: raft.RaftEvent = testEvent("SessionOpened", { session: 3 });
// program: a part of a store as a test double
export const double: Pick<raft.ReplicatedStore<number, number>, "dispatch" | "read"> = {
  dispatch: async (_by: number, _options?: raft.CallOptions) => ({ index: 1, term: 1 }),
  read: async () => 0,
};
