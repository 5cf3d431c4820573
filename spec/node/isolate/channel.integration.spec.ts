import * as fc from "fast-check";
import { MessageChannel } from "node:worker_threads";
import { Entries } from "../../../lib/core/entries.js";
import { Run } from "../../../lib/core/run.js";
import { Channel, type FramePort, pacedPort } from "../../../lib/node/isolate/channel.js";
import { BatchReader, BatchWriter } from "../../../lib/node/isolate/frames.js";
import type { Message } from "../../../lib/node/isolate/messages.js";
import { pack, unpack } from "../../../lib/node/isolate/packing.js";
import { realClock } from "../../../lib/base/real-clock.js";
import { body, EVENT_TYPES } from "../../support/events.js";
import { eventually } from "../../support/eventually.js";

describe("a channel between threads", () => {
  let ports: MessageChannel;
  beforeEach(() => {
    ports = new MessageChannel();
  });
  afterEach(() => ports.port1.close());

  const payload = new Uint8Array(1000);

  it("sends the messages of one task in order, in a single frame or, if they are long, in several", async () => {
    const frames: number[] = [];
    const port: FramePort = {
      on: (event, listener) => ports.port1.on(event, listener),
      postMessage: (frame, transfer) => {
        frames.push(frame.byteLength);
        ports.port1.postMessage(frame, [...transfer]);
      },
    };
    const arrived: Message[] = [];
    const here = new Channel<Message, Message>(port, realClock, () => undefined);
    const there = new Channel<Message, Message>(ports.port2, realClock, (message) => arrived.push(message));
    for (let stream = 0; stream < 10; stream += 1) here.post({ type: "chunk", stream, data: payload });
    await Promise.resolve();
    here.post({ type: "stop" });
    expect(frames).toEqual([]);
    await eventually(() => arrived.length === 11);
    expect(frames).toHaveLength(1);
    expect(arrived.map((message) => (message.type === "chunk" ? message.stream : message.type))).toEqual([
      0,
      1,
      2,
      3,
      4,
      5,
      6,
      7,
      8,
      9,
      "stop",
    ]);
    for (let stream = 0; stream < 1000; stream += 1) here.post({ type: "chunk", stream, data: payload });
    expect(Math.max(...frames)).toBeLessThan(70_000);
    await eventually(() => arrived.length === 1011);
    there.close();
  });

  it("lets the event loop run during a burst if the port is paced, and keeps the order", async () => {
    const arrived: number[] = [];
    const here = new Channel<Message, Message>(ports.port1, realClock, () => undefined);
    new Channel<Message, Message>(pacedPort(ports.port2, realClock), realClock, (message) =>
      arrived.push((message as { stream: number }).stream),
    );
    const streams = Array.from({ length: 2000 }, (_, stream) => stream);
    for (const stream of streams) here.post({ type: "chunk", stream, data: payload });
    while (arrived.length < streams.length) {
      const before = arrived.length;
      await new Promise((resolve) => setImmediate(resolve));
      expect(arrived.length - before).toBeLessThan(500);
    }
    expect(arrived).toEqual(streams);
  });

  it("knows how many bytes the other thread has not processed, and sends nothing after `close`", async () => {
    let count = 0;
    const here = new Channel<Message, Message>(ports.port1, realClock, () => undefined);
    const there = new Channel<Message, Message>(ports.port2, realClock, () => (count += 1));
    for (let stream = 0; stream < 1000; stream += 1) here.post({ type: "chunk", stream, data: payload });
    expect(here.backlogBytes).toBeGreaterThan(1_000_000);
    await eventually(() => count === 1000 && here.backlogBytes < 70_000);
    here.close();
    here.post({ type: "stop" });
    there.post({ type: "stop" });
    await new Promise((resolve) => setImmediate(resolve));
    expect(count).toBe(1000);
  });
});

const number = fc.oneof(
  fc.maxSafeNat(),
  fc.nat(),
  fc.double({ noNaN: true }).filter((each) => !Object.is(each, -0)),
  fc.constant(Infinity),
);
const bytes = fc.uint8Array({ maxLength: 300 });
const of = <T extends Message["type"]>(type: T): fc.Arbitrary<T> => fc.constant(type);
/** A run that is cut at its front, with its payloads as a list or in one buffer. */
function runOf([index, term, payloads, isInOneBuffer]: [number, number, Uint8Array[], boolean]): Run {
  if (!isInOneBuffer) return Run.of(index, term, "command", payloads).slice(1);
  const all: number[] = [];
  const bounds = payloads.flatMap((payload) => [all.push(0xff), all.push(...payload)]);
  return Run.within(index, term, "command", Uint8Array.from(all), bounds).slice(1);
}
const withSingleEntries = (each: Message) =>
  each.type === "apply" ? each.runs.map((run) => (run instanceof Run ? new Entries([run]).toArray() : run)) : each;
const message: fc.Arbitrary<Message> = fc.oneof(
  fc.record({
    type: of("propose"),
    id: number,
    timeoutMs: number,
    isAbortable: fc.boolean(),
    commitTimeoutMs: fc.nat(),
    endsAtCommit: fc.boolean(),
    isMigration: fc.boolean(),
    traceparent: fc.option(fc.string()),
    payloads: fc.array(bytes),
  }),
  fc.record({
    type: of("read"),
    id: number,
    timeoutMs: number,
    isAbortable: fc.boolean(),
    consistency: fc.constantFrom("linearizable", "lease", "stale"),
    maxStalenessMs: number,
  }),
  fc.record({ type: of("abort"), id: number }),
  fc.record({ type: of("applied"), count: fc.nat(), blockedMs: number }),
  fc.record({ type: of("chunk"), stream: number, data: bytes }),
  fc.record({
    type: of("turn"),
    at: number,
    wallTime: number,
    events: fc.array(fc.constantFrom(...EVENT_TYPES.map((type) => body(type)), body("PeerContacted", { rttMs: null }))),
  }),
  fc.record({ type: of("readable"), id: number, freshAt: number }),
  fc.record({
    type: of("apply"),
    runs: fc.array(
      fc.oneof(
        fc.tuple(fc.nat(), number, fc.array(bytes, { minLength: 2 }), fc.boolean()).map(runOf),
        fc.record({ index: number, term: number, batch: number, position: number, count: number }),
      ),
    ),
  }),
  fc.record({
    type: of("entries"),
    entries: fc.array(
      fc.record({
        kind: fc.constantFrom("command", "noop", "configuration"),
        index: number,
        term: number,
        payload: bytes,
      }),
    ),
  }),
  fc.record({
    type: of("answered"),
    id: number,
    value: fc.oneof(fc.string(), fc.constant(undefined), fc.record({ deep: bytes })),
  }),
  fc.record({ type: of("stop") }),
);

describe("frames", () => {
  it("carry messages of every kind, in order; the writer can be used again", async () => {
    const writer = new BatchWriter();
    await fc.assert(
      fc.property(fc.array(message), (messages) => {
        for (const each of messages) pack(writer, each);
        const reader = new BatchReader(writer.takeFrame());
        const arrived: Message[] = [];
        while (reader.hasMore) arrived.push(unpack(reader));
        expect(arrived.map(withSingleEntries)).toEqual(messages.map(withSingleEntries));
      }),
    );
  });

  it("grow with their messages; the writer frees a large buffer", () => {
    const writer = new BatchWriter();
    const payload = new Uint8Array(20 << 20).fill(7);
    pack(writer, { type: "chunk", stream: 1, data: payload });
    pack(writer, { type: "chunk", stream: 2, data: new Uint8Array(1) });
    const reader = new BatchReader(writer.takeFrame());
    expect(Buffer.compare((unpack(reader) as { readonly data: Uint8Array }).data, payload)).toBe(0);
    expect(unpack(reader)).toMatchObject({ stream: 2 });
    pack(writer, { type: "stop" });
    expect(writer.takeFrame().byteLength).toBeLessThan(100);
  });

  it("are not kept in memory by a few commands that have travelled with a snapshot", () => {
    const writer = new BatchWriter();
    const payloads = [Uint8Array.of(1, 2), Uint8Array.of(3)];
    pack(writer, {
      type: "propose",
      id: 1,
      timeoutMs: 1,
      commitTimeoutMs: 0,
      endsAtCommit: false,
      isMigration: false,
      isAbortable: false,
      traceparent: null,
      payloads,
    });
    pack(writer, { type: "chunk", stream: 1, data: new Uint8Array(256 << 10) });
    const reader = new BatchReader(writer.takeFrame());
    const arrived = (unpack(reader) as Extract<Message, { type: "propose" }>).payloads;
    expect(arrived).toEqual(payloads);
    for (const { buffer } of arrived) expect(buffer.byteLength).toBeLessThan(100);
    expect(unpack(reader)).toMatchObject({ type: "chunk", stream: 1 });
  });

  it("contain nothing of a message that can't be serialized", () => {
    const writer = new BatchWriter();
    expect(() => pack(writer, { type: "answered", id: 1, value: () => 1 })).toThrow("could not be cloned");
    expect(writer.bytes).toBe(0);
  });

  it("are refused if they contain an unknown kind of message", () => {
    expect(() => unpack(new BatchReader(Uint8Array.of(99).buffer))).toThrow("unknown kind 99");
  });
});
