import type { Committed } from "../../../lib/index.js";
import { CHUNK_BYTES, inChunks, STATE_BYTES } from "./parts.js";
import {
  asynchronous,
  type Cases,
  detached,
  endingEarly,
  endingNever,
  inOneBuffer,
  LONG,
  type Misbehaviour,
  neverSettles,
  OWN_ERROR,
  proposesToItsNode,
  readsItsNode,
  rejects,
  rowsOf,
  slow,
  stalled,
  stopsItsNode,
  throws,
  told,
  unnoticed,
} from "./row.js";

type Batch = readonly Committed<number>[];
type Chunks = AsyncIterable<Uint8Array>;

const WAITS_FOR_ITSELF = told(/one call of `apply` has run all that time.*its own node/);
const STOPPED = told(/the node is stopped/);
const AT_A_RESTART = { from: "restart" } as const;
const AFTER_A_CRASH = { needsSessions: true, ...LONG } as const;
const AT_AN_INSTALL = { from: "install" } as const;

/** Each command takes a while, so a stop comes in the middle of a batch. */
const oneByOne: Misbehaviour =
  ({ proper, sleep }) =>
  async (batch: Batch, mark: string) => {
    const results: unknown[] = [];
    for (const entry of batch) {
      await sleep(4);
      results.push(...(proper([entry], mark) as unknown[]));
    }
    return results;
  };

/** The node stops during the first call, which then takes another second. */
const outlastsItsNode: Misbehaviour = ({ proper, node, sleep }) => {
  let calls = 0;
  return async (chunks?: Chunks) => {
    const all = [];
    for await (const chunk of chunks ?? []) all.push(chunk);
    calls += 1;
    if (calls === 1) void node().stop();
    if (calls === 1) await sleep(1_000);
    return proper(inChunks(Buffer.concat(all)));
  };
};

const APPLY: Cases = {
  "is a generator": [
    ({ proper }) =>
      function* (batch: Batch, mark: string) {
        const results: unknown[] = proper(batch, mark);
        yield* results;
      },
    told(/`apply` must return one result for each command/),
  ],
  "returns a promise for each command": [
    ({ proper, sleep }) =>
      (batch: Batch, mark: string) =>
        batch.map((entry) => sleep(4).then(() => (proper([entry], mark) as unknown[])[0])),
    unnoticed(/must have finished its work/),
  ],
  "returns too few results": [() => () => [], told(/`apply` must return one result for each command/)],
  "is slow": [slow, "right"],
  "is still running at stop()": [oneByOne, "right"],
  "never settles": [neverSettles, told(/applyStalled: /), LONG],
  throws: [throws, OWN_ERROR],
  rejects: [rejects, OWN_ERROR],
  "awaits a read of its node": [readsItsNode, WAITS_FOR_ITSELF, LONG],
  "awaits a proposal to its node": [proposesToItsNode, WAITS_FOR_ITSELF, LONG],
  "awaits the stop of its node": [stopsItsNode, told(/RXRAFT_STILL_RUNNING: .*`apply`/), LONG],
  "proposes to its node without waiting": [
    ({ proper, propose }) =>
      (batch: Batch, mark: string) => {
        if (batch.some(({ command }) => command < STATE_BYTES / 8)) void Promise.allSettled([propose()]);
        return proper(batch, mark);
      },
    "right",
  ],
  "empties its batch": [
    ({ proper }) =>
      (batch: Committed<number>[], mark: string) =>
        proper(batch.splice(0), mark),
    "right",
    // The sessions need the array afterwards, and a copy of each batch would cost speed.
    { withSessions: told(/`apply` must return one result for each command/) },
  ],
  "reuses its array of results": [
    ({ proper }) => {
      const results: unknown[] = [];
      return (batch: Batch, mark: string) => {
        results.splice(0, Infinity, ...(proper(batch, mark) as unknown[]));
        return results;
      };
    },
    "right",
  ],
};

const QUERY: Cases = {
  "is slow": [slow, "right"],
  throws: [throws, OWN_ERROR],
  rejects: [rejects, OWN_ERROR],
  "never settles": [neverSettles, told(/`query` is too slow/), LONG],
  "awaits a proposal to its node": [proposesToItsNode, "right"],
  "is still running at stop()": [stopsItsNode, STOPPED],
};

const NOT_COMPARED = told(/RXRAFT_NOT_COMPARED: .*comparable\(\) must return/);

const COMPARABLE: Cases = {
  "is a generator": [
    ({ proper }) =>
      function* () {
        yield proper();
      },
    NOT_COMPARED,
    LONG,
  ],
  "is slow": [slow, NOT_COMPARED, LONG],
  "never settles": [neverSettles, NOT_COMPARED, LONG],
  rejects: [rejects, NOT_COMPARED, LONG],
  throws: [throws, OWN_ERROR, LONG],
  "returns its live data": [
    ({ part }) =>
      () => ({ data: part.counts }),
    "right",
    { isEverywhere: true },
  ],
  "has pages that never end": [
    ({ proper }) =>
      (from = 0) => ({ data: from === 0 ? (proper() as { data: unknown }).data : "", next: from + 1 }),
    told(/RXRAFT_NOT_COMPARED: .*comparable\(\) returned/),
    { ...LONG, isEverywhere: true },
  ],
};

function withCopiesState(misbehaviour: Misbehaviour): Misbehaviour {
  return (tools) => misbehaviour({ ...tools, part: Object.assign(tools.part, { copiesState: true }) });
}

/** A snapshot may read the live state, unless its machine promises otherwise. */
function live(how: string, misbehaviour: Misbehaviour): Cases {
  return {
    [how]: [misbehaviour, "right"],
    [`${how}, in spite of copiesState`]: [withCopiesState(misbehaviour), unnoticed(/Without `copiesState`/)],
  };
}

const SNAPSHOT: Cases = {
  "is a generator": [
    ({ part }) =>
      async function* () {
        yield* inChunks(part.counts.slice());
      },
    "right",
  ],
  "is a synchronous generator": [
    ({ part }) =>
      function* () {
        yield part.counts.slice();
      },
    "right",
  ],
  ...live(
    "is a generator that reads the state after an await",
    ({ part, sleep }) =>
      async function* () {
        await sleep(10);
        yield part.counts.slice();
      },
  ),
  ...live(
    "is a generator that walks the live state",
    ({ part, sleep }) =>
      async function* () {
        for (let at = 0; at < STATE_BYTES; at += CHUNK_BYTES) {
          yield part.counts.slice(at, at + CHUNK_BYTES);
          await sleep(10);
        }
      },
  ),
  ...live(
    "yields its live buffer",
    ({ part }) =>
      async function* () {
        yield part.counts;
      },
  ),
  "reuses its buffer": [
    ({ proper }) =>
      () =>
        inOneBuffer(proper()),
    "right",
  ],
  "yields something else than bytes": [
    ({ part }) =>
      async function* () {
        yield part.counts.slice().buffer;
      },
    told(/snapshot\(\) must/),
  ],
  "is an async function": [slow, told(/snapshot\(\) must/)],
  "has a slow stream": [
    ({ part, sleep }) =>
      async function* () {
        for await (const chunk of inChunks(part.counts.slice())) yield await sleep(30).then(() => chunk);
      },
    "right",
  ],
  "awaits a read of its node, with copiesState": [
    withCopiesState(
      ({ part, node }) =>
        async function* () {
          const copy = part.counts.slice();
          await node().read(null);
          yield copy;
        },
    ),
    "right",
  ],
  throws: [throws, OWN_ERROR],
  "is still running at stop()": [
    ({ node }) =>
      async function* () {
        yield await node()
          .stop()
          .then(() => new Uint8Array(1));
      },
    told(/the node is stopp|take effect \(stopped\)|RXRAFT_STILL_RUNNING|has not closed/),
    LONG,
  ],
  "has a stream that fails": [
    (tools) =>
      async function* () {
        yield new Uint8Array(1);
        yield (throws(tools) as () => never)();
      },
    OWN_ERROR,
  ],
  "has a stream that ends early": [
    ({ proper }) =>
      () =>
        endingEarly(proper()),
    unnoticed(/a stream that ends too early/),
  ],
  "has a stream that never ends": [
    ({ proper }) =>
      () =>
        endingNever(proper()),
    stalled("snapshot"),
    LONG,
  ],
  "has a stream that trickles for ever": [
    ({ sleep }) =>
      async function* () {
        for (;;) yield await sleep(20_000).then(() => new Uint8Array(1));
      },
    stalled("snapshot"),
    LONG,
  ],
};

const RESTORE: Cases = {
  ...asynchronous("restore", AT_AN_INSTALL),
  "is a generator": [
    ({ proper }) =>
      async function* (chunks: Chunks, mark: string) {
        yield proper(chunks, mark);
      },
    told(/restore\(\) must/),
  ],
  "returns before it has finished": [detached, unnoticed(/must have finished its work/)],
  "reads only the first chunk": [
    ({ proper }) =>
      async (chunks: Chunks, mark: string) => {
        for await (const chunk of chunks) return proper(inChunks(chunk), mark);
      },
    unnoticed(/A chunk may end at any byte/),
  ],
  "awaits a read of its node": [readsItsNode, told(/restore failed: /), { ...AT_AN_INSTALL, ...LONG }],
};

export const MACHINE_ROWS = rowsOf("stateMachine", {
  apply: APPLY,
  query: QUERY,
  comparable: COMPARABLE,
  snapshot: SNAPSHOT,
  restore: {
    ...RESTORE,
    "rejects at a start": [rejects, OWN_ERROR, AT_A_RESTART],
    "never settles at a start": [neverSettles, stalled("restore"), { ...AT_A_RESTART, ...LONG }],
    "is still running at stop()": [outlastsItsNode, "right", AT_AN_INSTALL],
    "keeps its chunk, and counts in it": [
      ({ part, proper }) =>
        async (chunks: Chunks) => {
          const all = [];
          for await (const chunk of chunks) all.push(chunk);
          if (all[0]?.length === STATE_BYTES) part.counts = all[0];
          else await (proper(inChunks(Buffer.concat(all))) as Promise<void>);
        },
      "right",
    ],
  },
  reset: {
    ...asynchronous("reset"),
    "returns before it has finished": [detached, unnoticed(/must have finished its work/)],
    "is still running at stop()": [outlastsItsNode, "right", AT_AN_INSTALL],
    "rejects before an install": [rejects, OWN_ERROR, AT_AN_INSTALL],
    "never settles before an install": [neverSettles, stalled("reset"), { ...AT_AN_INSTALL, ...LONG }],
    "awaits a read of its node": [readsItsNode, told(/start failed: .*starting/)],
  },
});

export const DISK_MACHINE_ROWS = rowsOf("onDisk", {
  open: {
    ...asynchronous("open"),
    "returns before it has finished": [detached, told(/open\(\)/)],
    "awaits a read of its node": [readsItsNode, told(/start failed: .*starting/)],
  },
  apply: APPLY,
  results: {
    ...asynchronous("results", AFTER_A_CRASH),
    "never settles": [neverSettles, stalled("apply or results"), AFTER_A_CRASH],
    "returns too few results": [() => () => [], told(/results\(\) must return/), AFTER_A_CRASH],
  },
  sync: {
    ...asynchronous("sync"),
    "returns before it has finished": [detached, unnoticed(/must have finished its work/)],
    "awaits a proposal to its node": [proposesToItsNode, told(/sync failed: /), LONG],
  },
  query: QUERY,
  comparable: COMPARABLE,
  snapshot: SNAPSHOT,
  restore: RESTORE,
  close: {
    ...asynchronous("close"),
    "never settles": [neverSettles, told(/the database has not closed/), LONG],
    "awaits the stop of its node": [stopsItsNode, told(/the database has not closed/), LONG],
  },
});
