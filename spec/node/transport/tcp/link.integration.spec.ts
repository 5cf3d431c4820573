import type { Socket } from "node:net";
import { Duplex, Writable } from "node:stream";
import { Subject } from "rxjs";
import type { ConnectionChange, Inbound, Rejection } from "../../../../lib/base/ports.js";
import { FRAME_TYPE, PIECE_BYTES } from "../../../../lib/node/transport/tcp/frames.js";
import { Link } from "../../../../lib/node/transport/tcp/link.js";
import { tcpSettings } from "../../../../lib/node/transport/tcp/options.js";
import { SendQueue } from "../../../../lib/node/transport/tcp/send-queue.js";
import { plainSockets } from "../../../../lib/node/transport/tcp/sockets.js";
import { frame } from "./raw-peer.js";

/** Opens a link. Its peer reads only when `read` is called. */
function open(maxQueueBytes = 32 << 20): { link: Link; socket: Duplex; sent: Buffer[]; read: () => void } {
  const sent: Buffer[] = [];
  let taken: () => void = () => undefined;
  const socket = new Duplex({
    read: () => undefined,
    write: (chunk: Buffer, _encoding, done) => {
      sent.push(chunk);
      taken = done;
    },
  });
  const settings = tcpSettings({ listen: "127.0.0.1:0", maxFrameBytes: 64 << 20, maxQueueBytes });
  const context = {
    identity: { clusterId: "test", nodeId: "a" },
    settings,
    sockets: plainSockets,
    messages: new Subject<Inbound>(),
    connections: new Subject<ConnectionChange>(),
    rejections: new Subject<Rejection>(),
    isPeer: () => true,
  };
  const queue = new SendQueue(settings.maxQueueBytes, settings.maxSocketBytes);
  const link = new Link(context, "peer", socket as unknown as Socket, queue, {
    onClosed: () => undefined,
    mayHoldMore: () => true,
  });
  return {
    link,
    socket,
    sent,
    read: () => {
      taken();
    },
  };
}

const ping = frame(new Uint8Array(), 0, FRAME_TYPE.ping);
const pong = frame(new Uint8Array(), 0, FRAME_TYPE.pong);
const request = frame(new Uint8Array(), 0, FRAME_TYPE.receiptRequest);
const piece = frame(new Uint8Array(PIECE_BYTES), PIECE_BYTES, FRAME_TYPE.piece);

describe("Link", () => {
  it("answers a ping", () => {
    const { link, sent, read } = open();
    link.open(ping);
    read();
    expect(sent).toEqual([pong]);
  });

  it("closes when the peer requests receipts but never reads them", () => {
    const { link, socket } = open(1024);
    link.open(Buffer.concat(Array<Buffer>(50_000).fill(frame(new Uint8Array(), 0, FRAME_TYPE.receiptRequest))));
    expect(socket.destroyed).toBe(true);
  });

  it("closes when the peer requests more than one receipt for 128 KiB", () => {
    const { link, socket } = open();
    link.open(Buffer.concat([piece, piece, request]));
    expect(socket.destroyed).toBe(false);
    socket.emit("data", request);
    expect(socket.destroyed).toBe(true);
  });

  it("holds at most 256 receipts that the peer has not read", () => {
    const { link, socket, read } = open();
    const data = Buffer.concat([piece, piece, request]);
    link.open(data);
    read();
    for (let count = 0; count < 256; count += 1) socket.emit("data", data);
    expect(socket.destroyed).toBe(false);
    socket.emit("data", data);
    expect(socket.destroyed).toBe(true);
  });

  it("rejects a connection that ends between two pieces", () => {
    const { link, socket } = open();
    link.open(piece);
    socket.emit("end");
    expect(socket.destroyed).toBe(true);
  });

  it("queues no pongs while the peer does not read, and answers again when it reads", () => {
    const { link, socket, sent, read } = open();
    link.open(Buffer.concat(Array.from({ length: 100_000 }, () => ping)));
    expect(socket.writableLength).toBe(pong.length);
    read();
    expect(sent).toEqual([pong]);
    socket.emit("data", ping);
    expect(sent).toEqual([pong, pong]);
  });
});

/** A socket that sends its data only when `takeAll` is called. */
class SlowSocket extends Writable {
  readonly writes: Buffer[][] = [];
  #done: ((error?: Error | null) => void) | null = null;
  override _writev(chunks: { chunk: Buffer }[], done: (error?: Error | null) => void): void {
    this.writes.push(chunks.map(({ chunk }) => chunk));
    this.#done = done;
  }
  takeAll(): void {
    const done = this.#done;
    this.#done = null;
    done?.();
  }
  get bytes(): Buffer {
    return Buffer.concat(this.writes.flat());
  }
}

const filled = (length: number, byte: number): Uint8Array => new Uint8Array(length).fill(byte);

describe("SendQueue", () => {
  it("combines small frames into one buffer", () => {
    const queue = new SendQueue(10_000, 100_000);
    const socket = new SlowSocket();
    for (const byte of [1, 2, 3]) queue.push([filled(1, byte), filled(2, byte)], 3, false);
    queue.writeTo(socket);
    expect(socket.writes.map((chunks) => chunks.map((chunk) => [...chunk]))).toEqual([[[1, 1, 1, 2, 2, 2, 3, 3, 3]]]);
  });

  it("writes large parts without copying them, in one system call", () => {
    const queue = new SendQueue(10_000_000, 10_000_000);
    const socket = new SlowSocket();
    const [large, other] = [filled(50_000, 9), filled(60_000, 8)];
    queue.push([filled(1, 1), large], 50_001, false);
    queue.push([filled(1, 2)], 1, false);
    queue.push([filled(1, 3), other, filled(1, 4)], 60_002, false);
    queue.writeTo(socket);
    expect(socket.writes).toHaveLength(1);
    expect(socket.writes[0]?.map((chunk) => chunk.length)).toEqual([1, 50_000, 1, 1, 60_000, 1]);
    expect(socket.writes[0]?.[1]?.buffer).toBe(large.buffer);
  });

  it("sends urgent frames before other frames", () => {
    const queue = new SendQueue(10_000, 100_000);
    const socket = new SlowSocket();
    queue.push([filled(1, 1)], 1, false);
    queue.push([filled(1, 2)], 1, true);
    queue.push([filled(1, 3)], 1, false);
    queue.push([filled(1, 4)], 1, true);
    queue.writeTo(socket);
    expect([...socket.bytes]).toEqual([2, 4, 1, 3]);
  });

  it("holds back other frames while the socket is full, but sends urgent frames", () => {
    const queue = new SendQueue(10_000_000, 1000);
    const socket = new SlowSocket();
    for (let byte = 1; byte <= 3; byte += 1) queue.push([filled(600, byte)], 600, false);
    queue.writeTo(socket);
    expect(socket.writableLength).toBe(1200);
    queue.push([filled(1, 9)], 1, true);
    queue.writeTo(socket);
    expect(socket.writableLength).toBe(1201);
    socket.takeAll();
    socket.takeAll();
    queue.writeTo(socket);
    expect([socket.bytes[1200], socket.bytes[1201]]).toEqual([9, 3]);
  });

  it("also holds back urgent frames when the socket sends nothing at all", () => {
    const queue = new SendQueue(10_000_000, 1000);
    const socket = new SlowSocket();
    for (let count = 0; count < 1000; count += 1) {
      queue.push([filled(1000, 1)], 1000, true);
      queue.writeTo(socket);
    }
    expect(socket.writableLength).toBeLessThan(300_000);
  });

  it("drops new frames when the queue is full, but accepts a frame of any size when the queue is empty", () => {
    const queue = new SendQueue(1000, 100);
    expect(queue.push([filled(5000, 1)], 5000, false)).toBe(true);
    expect(queue.push([filled(1, 2)], 1, false)).toBe(false);
    expect(queue.push([filled(900, 3)], 900, true)).toBe(true);
    expect(queue.push([filled(200, 4)], 200, true)).toBe(false);
    queue.writeTo(new SlowSocket());
    expect(queue.push([filled(200, 4)], 200, true)).toBe(true);
  });

  it("also counts the memory that each frame needs in addition to its bytes", () => {
    const queue = new SendQueue(100_000, 100);
    let taken = 0;
    while (queue.push([filled(5, 1)], 5, true)) taken += 1;
    expect(taken).toBeLessThan(1000);
    const socket = new SlowSocket();
    queue.writeTo(socket);
    expect(socket.bytes.length).toBe(5 * taken);
    expect(queue.push([filled(99_999, 1)], 99_999, true)).toBe(true); // the whole queue is free again
  });

  it.each([
    [25, 1],
    [100, 1],
    [100, 50],
    [1000, 50],
    [100, 200],
  ])("fills a link of %i Mbit/s with a round trip of %i ms, and lets little data wait", (mbits, roundTripMs) => {
    let now = 0;
    const clock = jest.spyOn(performance, "now").mockImplementation(() => now);
    const { window } = new SendQueue(1000, 1000);
    const sendMs = window.bytesUntilRequest / (mbits * 125);
    const receiptsAt: number[] = [];
    let [freeAt, busyMs, longestWaitMs] = [0, 0, 0];
    while (now < 20_000) {
      while (window.isOpen) {
        window.recordSent(window.bytesUntilRequest);
        freeAt = Math.max(freeAt, now) + sendMs;
        receiptsAt.push(freeAt + roundTripMs);
      }
      longestWaitMs = Math.max(longestWaitMs, freeAt - now);
      now = receiptsAt.shift() ?? Infinity;
      window.recordReceipt();
      busyMs += sendMs;
    }
    clock.mockRestore();
    expect(busyMs / now).toBeGreaterThan(0.9);
    expect(longestWaitMs).toBeLessThan(Math.max(100, 4 * sendMs + 1));
  });

  it.each([60, 200])("fills a link again after its round trip has grown from 1 to %i ms", (roundTripMs) => {
    let [now, freeAt, busyMs] = [0, 0, 0];
    const clock = jest.spyOn(performance, "now").mockImplementation(() => now);
    const { window } = new SendQueue(1000, 1000);
    const sendMs = 10;
    const receiptsAt: number[] = [];
    while (now < 95_000) {
      while (window.isOpen) {
        window.recordSent(window.bytesUntilRequest);
        freeAt = Math.max(freeAt, now) + sendMs;
        receiptsAt.push(freeAt + (now === 0 ? 1 : roundTripMs));
      }
      now = receiptsAt.shift() ?? Infinity;
      window.recordReceipt();
      if (now > 35_000) busyMs += sendMs;
    }
    clock.mockRestore();
    expect(busyMs / 60_000).toBeGreaterThan(0.9);
  });

  it("keeps the order of thousands of frames", () => {
    const queue = new SendQueue(1_000_000, 300);
    const socket = new SlowSocket();
    for (let number = 0; number < 5000; number += 1) queue.push([Uint8Array.of(number >> 8, number)], 2, false);
    for (let count = 0; count < 100; count += 1) {
      queue.writeTo(socket);
      socket.takeAll();
    }
    expect(socket.bytes.length).toBe(10_000);
    for (let number = 0; number < 5000; number += 1) expect(socket.bytes.readUInt16BE(number * 2)).toBe(number);
  });
});
