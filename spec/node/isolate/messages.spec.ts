import {
  ConfigError,
  CorruptLogError,
  FatalError,
  MembershipChangeError,
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  RaftError,
  StoppedError,
  StorageError,
  TimeoutError,
  TransferError,
} from "../../../lib/base/errors.js";
import { configurationOf } from "../../../lib/core/configuration.js";
import { ByteStreams, type StreamMessage } from "../../../lib/node/isolate/byte-streams.js";
import { ABORTED, ErrorCodec } from "../../../lib/node/isolate/error-codec.js";

describe("errors that are sent to the other thread", () => {
  const there = new ErrorCodec(false);
  const here = new ErrorCodec(true);
  const across = (error: unknown): unknown => here.decode(structuredClone(there.encode(error)));

  it.each([
    new NotLeaderError("b", "b:1"),
    new ProposalIndeterminateError("timeout"),
    new ProposalRejectedError("no"),
    new OverloadedError("maxPendingReads", 3),
    new TimeoutError("read", 5),
    new StoppedError("stopping"),
    new StorageError("append", "no room", { cause: new TypeError("inner") }),
    new CorruptLogError("block", 7, "checksum"),
    new ConfigError([{ option: "x", value: 1, allowed: "none" }]),
    new MembershipChangeError("late", configurationOf({ a: "a:1" }), "indeterminate"),
    new TransferError("aborted", "why"),
    new FatalError("append", { cause: new StorageError("append", "poisoned") }),
    new RangeError("out of it"),
  ])("arrive with their class, fields and causes: %p", (error) => {
    const arrived = across(error) as Error;
    expect(arrived).toBeInstanceOf(error.constructor);
    expect(arrived instanceof RaftError).toBe(error instanceof RaftError);
    expect({
      ...arrived,
      message: arrived.message,
      name: arrived.name,
      stack: arrived.stack,
      cause: arrived.cause,
    }).toEqual({ ...error, message: error.message, name: error.name, stack: error.stack, cause: error.cause });
    if (error.cause instanceof Error) expect(arrived.cause).toBeInstanceOf(error.cause.constructor);
  });

  it("keep the code of a system error; fields that can't be cloned arrive as text", () => {
    const error = Object.assign(new Error("listen"), {
      code: "EADDRINUSE",
      port: 7,
      callback: () => 1,
      holder: { inner: () => 1 },
    });
    expect(across(error)).toMatchObject({ message: "listen", code: "EADDRINUSE", port: 7, holder: "[object Object]" });
    class OwnError extends Error {
      override name = "OwnError";
    }
    expect(across(new OwnError("x"))).toMatchObject({ name: "OwnError", message: "x" });
    expect(across("a text")).toMatchObject({ message: "a text" });
  });

  it("become the original objects again when they return to the application, also as causes", () => {
    for (const thrown of [new Error("mine"), "a text", { odd: true }, undefined]) {
      const seenThere = there.decode(structuredClone(here.encode(thrown)));
      expect(across(seenThere)).toBe(thrown);
      expect((across(new FatalError("apply", { cause: seenThere })) as Error).cause).toBe(thrown);
    }
  });

  it("are replaced by the reason of the signal if the call was aborted", () => {
    const reason = { any: "thing" };
    expect(here.decode(structuredClone(there.encode(ABORTED)), reason)).toBe(reason);
    expect(
      here.decode(structuredClone(there.encode(new ProposalIndeterminateError("aborted", { cause: ABORTED }))), reason),
    ).toMatchObject({ reason: "aborted", cause: reason });
  });

  it("arrive even if they are their own cause; if the original is no longer kept, a copy arrives", () => {
    const circle = new Error("round");
    circle.cause = circle;
    expect(across(circle)).toMatchObject({ message: "round", cause: { message: "round" } });
    const first = new Error("first");
    const encoded = here.encode(first);
    for (let i = 0; i < 300; i += 1) here.encode(new Error("another"));
    expect(here.decode(encoded)).not.toBe(first);
    expect(here.decode(encoded)).toMatchObject({ message: "first" });
  });
});

const WINDOW = 4 << 20;

describe("streams of bytes between the threads", () => {
  let here: ByteStreams;
  let there: ByteStreams;
  let crossed: StreamMessage[];
  beforeEach(() => {
    crossed = [];
    here = new ByteStreams(new ErrorCodec(true), (message) => {
      crossed.push(message);
      queueMicrotask(() => there.handle(message));
    });
    there = new ByteStreams(new ErrorCodec(false), (message) => queueMicrotask(() => here.handle(message)));
  });
  const idle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const sentBytes = (): number =>
    crossed.reduce((sum, message) => sum + (message.type === "chunk" ? message.data.length : 0), 0);
  async function* chunks(
    count: number,
    length: number,
    after: () => void = () => undefined,
  ): AsyncGenerator<Uint8Array> {
    try {
      for (let i = 0; i < count; i += 1) yield await Promise.resolve(new Uint8Array(length).fill(i));
    } finally {
      after();
    }
  }
  const read = async (stream: AsyncIterable<Uint8Array>): Promise<number> => {
    let bytes = 0;
    for await (const chunk of stream) bytes += chunk.length;
    return bytes;
  };

  it("arrive completely, even if they are read late", async () => {
    const arriving = there.receive(1);
    const sent = here.send(1, chunks(3, 1_000_000));
    await idle();
    expect(await read(arriving)).toBe(3_000_000);
    await sent;
    expect(Math.max(...crossed.map((message) => (message.type === "chunk" ? message.data.length : 0)))).toBe(256 << 10);
  });

  it("wait for the reader after 4 MiB, even inside one large chunk", async () => {
    const arriving = there.receive(1);
    void here.send(1, chunks(1, 10 * WINDOW));
    await idle();
    expect(sentBytes()).toBe(WINDOW);
    expect(await read(arriving)).toBe(10 * WINDOW);
  });

  it("give the reader the error of the source after the data", async () => {
    const arriving = there.receive(1);
    async function* broken(): AsyncGenerator<Uint8Array> {
      yield await Promise.resolve(new Uint8Array(5));
      throw new RangeError("broken");
    }
    void here.send(1, broken());
    const iterator = arriving[Symbol.asyncIterator]();
    expect((await iterator.next()).value).toHaveLength(5);
    await expect(iterator.next()).rejects.toThrow(new RangeError("broken"));
  });

  it("stop their source when the reader stops early", async () => {
    const arriving = there.receive(1);
    let hasEnded = false;
    const sent = here.send(
      1,
      chunks(100, WINDOW, () => (hasEnded = true)),
    );
    for await (const _chunk of arriving) break;
    await sent;
    expect(hasEnded).toBe(true);
    expect(sentBytes()).toBeLessThan(3 * WINDOW);
  });

  it("end for the sender and for the reader when the other thread has ended", async () => {
    const arriving = there.receive(1);
    const sent = here.send(1, chunks(100, WINDOW));
    await idle();
    here.abandon(new Error("gone"));
    await sent;
    const waiting = here.receive(2);
    here.abandon(new Error("gone"));
    await expect(read(waiting)).rejects.toThrow("gone");
    there.abandon(new Error("gone"));
    await expect(read(arriving)).rejects.toThrow("gone");
  });
});

it("ErrorCodec encodes a thrown object without a prototype", () => {
  expect(new ErrorCodec(true).encode(Object.create(null)).message).toContain("an object");
});
