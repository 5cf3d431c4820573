import { concat, EMPTY, map, type Observable, take, throwError } from "rxjs";
import { msgpackCodec } from "../../../lib/index.js";
import type { DurableWrite, Entry } from "../../../lib/core/index.js";
import type { ExportedSnapshot, Inbound, PeerMessage } from "../../../lib/index.js";
import {
  asynchronous,
  detached,
  endingEarly,
  endingNever,
  inOneBuffer,
  LONG,
  type Misbehaviour,
  neverSettles,
  OWN_ERROR,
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

type Chunks = AsyncIterable<Uint8Array>;

const NO_BYTES = told(/encode\(\) returned no bytes/);

export const CODEC_ROWS = rowsOf("codec", {
  encode: {
    "is an async function": [slow, NO_BYTES],
    "never settles": [neverSettles, NO_BYTES],
    throws: [throws, OWN_ERROR],
    "reuses its buffer": [
      ({ proper }) => {
        const buffer = new Uint8Array(1_000);
        return (command: unknown) => {
          const bytes: Uint8Array = proper(command);
          buffer.set(bytes);
          return buffer.subarray(0, bytes.length);
        };
      },
      "right",
    ],
  },
  decode: {
    "is an async function": [slow, unnoticed(/must not be async/)],
    throws: [throws, OWN_ERROR],
    "throws at the commands of others": [throws, OWN_ERROR, { from: "restart" }],
    "changes the bytes": [
      ({ proper }) =>
        (bytes: Uint8Array) =>
          [proper(bytes), bytes.fill(32)][0],
      unnoticed(/must not change `bytes`/),
    ],
    "reuses its object": [
      ({ proper }) => {
        const command = {};
        return (bytes: Uint8Array) => Object.assign(command, proper(bytes));
      },
      unnoticed(/a new value/),
    ],
  },
});

const withChunks =
  (change: (chunks: Chunks) => Chunks): Misbehaviour =>
  ({ proper }) =>
  async (offset: number) => {
    const snapshot = await (proper(offset) as Promise<ExportedSnapshot | null>);
    return snapshot && { meta: snapshot.meta, chunks: change(snapshot.chunks) };
  };

const SERVING = { from: "serve", ...LONG } as const;
const BEHIND = told(/memberBehind: /);

export const STORAGE_ROWS = rowsOf("storage", {
  open: {
    ...asynchronous("storage.open"),
    "awaits a read of its node": [readsItsNode, told(/start failed: .*await its start/)],
  },
  append: {
    ...asynchronous("storage.append"),
    "is slow": [
      ({ proper, sleep }) =>
        (write: DurableWrite) =>
          Promise.all([proper(write) as Promise<void>, sleep(30)]),
      "right",
    ],
    "never settles": [neverSettles, told(/diskStalled: /), LONG],
    "resolves before the write is durable": [detached, unnoticed(/resolves once it is durable/)],
    "awaits a read of its node": [readsItsNode, told(/append failed: /), { from: "restart" }],
    "keeps the entries, and writes them later": [
      ({ proper, sleep }) =>
        (write: DurableWrite) =>
          sleep(50).then(() => proper(write)),
      unnoticed(/includes the effect of every write/),
    ],
  },
  saveCommit: { throws: [throws, OWN_ERROR] },
  read: {
    ...asynchronous("storage.read"),
    "returns no entry": [() => async () => [], told(/storage did not return entry/)],
    "returns one entry at a time": [
      ({ proper }) =>
        (from: number) =>
          proper(from, from, 1),
      "right",
    ],
    "rejects while it serves a peer": [rejects, OWN_ERROR, SERVING],
    "never settles while it serves a peer": [neverSettles, BEHIND, SERVING],
    "reuses its buffer": [
      ({ proper }) => {
        const buffer = new Uint8Array(8 << 20);
        return async (...values: unknown[]) => {
          let end = 0;
          return (await (proper(...values) as Promise<Entry[]>)).map(({ index, term, kind, payload }) => {
            buffer.set(payload, end);
            return { index, term, kind, payload: buffer.subarray(end, (end += payload.length)) };
          });
        };
      },
      unnoticed(/must not reuse/),
    ],
  },
  compact: asynchronous("storage.compact"),
  saveSnapshot: {
    ...asynchronous("storage.saveSnapshot"),
    "rejects at an install": [rejects, OWN_ERROR, { from: "install" }],
    "never settles at an install": [neverSettles, stalled("storage.saveSnapshot"), { from: "install" }],
    "stops reading early": [
      ({ proper }) =>
        async (meta: unknown, chunks: Chunks, options: unknown) => {
          for await (const chunk of chunks) return proper(meta, [chunk], options);
        },
      told(/saveSnapshot: storage has not read/),
    ],
    "stores only a part of what it reads": [
      ({ proper }) =>
        (meta: unknown, chunks: Chunks, options: unknown) =>
          proper(meta, endingEarly(chunks), options),
      unnoticed(/all of `chunks`/),
    ],
    "keeps the chunks without a copy": [
      ({ proper }) =>
        async (meta: unknown, chunks: Chunks, options: unknown) => {
          const kept = [];
          for await (const chunk of chunks) kept.push(chunk);
          return proper(meta, kept, options);
        },
      "right",
    ],
  },
  readSnapshot: {
    ...asynchronous("storage.readSnapshot"),
    "finds no snapshot": [() => async () => null, told(/readSnapshot/), { from: "restart" }],
    "reuses its buffer": [withChunks(inOneBuffer), "right"],
    "has a stream that ends early": [
      withChunks(endingEarly),
      told(/readSnapshot: storage has returned \d+ bytes of a snapshot whose `meta.bytes` is \d+/),
    ],
    "has a stream that never ends": [withChunks(endingNever), stalled("storage.readSnapshot")],
    "never settles at an install": [neverSettles, stalled("storage.readSnapshot"), { from: "install" }],
    "rejects while it serves a peer": [rejects, BEHIND, SERVING],
    "never settles while it serves a peer": [neverSettles, stalled("storage.readSnapshot"), SERVING],
    "never ends while it serves a peer": [
      withChunks((chunks) => endingNever(endingEarly(chunks))),
      stalled("storage.readSnapshot"),
      SERVING,
    ],
    "ends early while it serves a peer": [withChunks(endingEarly), BEHIND, SERVING],
  },
  close: {
    ...asynchronous("storage.close"),
    "never settles": [neverSettles, told(/RXRAFT_STILL_RUNNING: .*`storage.close`/)],
    "awaits the stop of its node": [stopsItsNode, told(/RXRAFT_STILL_RUNNING: .*`storage.close`/)],
  },
});

const codec = msgpackCodec<PeerMessage>();

const streamed =
  (change: (messages: Observable<Inbound>) => Observable<Inbound>): Misbehaviour =>
  ({ proper }) =>
    change(proper());

/** Each message's payloads overwrite those of the message before. */
function intoOneBuffer(): (inbound: Inbound) => Inbound {
  const buffer = new Uint8Array(8 << 20);
  return ({ from, message }) => {
    if (message.type !== "append") return { from, message };
    let end = 0;
    const entries = message.entries.map(({ index, term, kind, payload }) => {
      buffer.set(payload, end);
      return { index, term, kind, payload: buffer.subarray(end, (end += payload.length)) };
    });
    return { from, message: { ...message, entries } };
  };
}

const CUT_OFF = told(/memberBehind: |noLeader: /);

export const TRANSPORT_ROWS = rowsOf("transport", {
  start: {
    ...asynchronous("transport.start"),
    "returns before it listens": [detached, "right"],
    "awaits a read of its node": [readsItsNode, told(/start failed: .*starting/)],
  },
  setPeers: { "is slow": [slow, "right"], throws: [throws, OWN_ERROR] },
  send: {
    "keeps the message, and encodes it later": [
      ({ proper, sleep }) =>
        (to: string, message: PeerMessage) =>
          void sleep(30).then(() => proper(to, codec.decode(codec.encode(message)))),
      "right",
    ],
    "sends each message twice": [
      ({ proper }) =>
        (to: string, message: PeerMessage) => [proper(to, message), proper(to, message)],
      "right",
    ],
    "never sends": [neverSettles, CUT_OFF],
    throws: [throws, OWN_ERROR],
    "changes the message": [
      ({ proper }) =>
        (to: string, message: PeerMessage) => {
          proper(to, codec.decode(codec.encode(message)));
          if (message.type === "append") for (const { payload } of message.entries) payload.fill(0);
        },
      unnoticed(/must not change the message/),
    ],
  },
  flush: { "is slow": [slow, "right"], "does nothing": [neverSettles, "right"], throws: [throws, OWN_ERROR] },
  messages: {
    "ends early": [streamed(take(20)), CUT_OFF],
    fails: [
      streamed((messages) =>
        concat(
          messages.pipe(take(20)),
          throwError(() => new Error("the part's own error")),
        ),
      ),
      OWN_ERROR,
    ],
    "reuses its buffer": [streamed((messages) => messages.pipe(map(intoOneBuffer()))), unnoticed(/must not reuse/)],
  },
  connections: {
    "ends at once": [() => EMPTY, "right"],
  },
  stop: {
    ...asynchronous("transport.stop"),
    "never settles": [neverSettles, told(/RXRAFT_STILL_RUNNING: .*`transport.stop`/)],
  },
});
