import * as fc from "fast-check";
import { crc32 as zlibCrc32 } from "node:zlib";
import { ByteQueue, PACE_BYTES, paced } from "../../lib/base/chunks.js";
import { crc32 } from "../../lib/base/crc32.js";
import { ListMachine } from "../support/list-machine.js";
import { type NodeRun, outcomeOf } from "../support/memory-cluster.js";
import { SnapshotFixture, WORDS } from "../support/snapshot-fixture.js";

/** Counts the bytes of each stream, in total and between two turns of the event loop. */
class Meter {
  readonly most = new Map<string, number>();
  readonly totals = new Map<string, number>();
  private readonly current = new Map<string, number>();
  private handle: NodeJS.Immediate = setImmediate(() => this.turn());

  note(stream: string, bytes: number): void {
    const current = (this.current.get(stream) ?? 0) + bytes;
    this.current.set(stream, current);
    this.most.set(stream, Math.max(current, this.most.get(stream) ?? 0));
    this.totals.set(stream, (this.totals.get(stream) ?? 0) + bytes);
  }

  async *through(stream: string, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) {
      this.note(stream, chunk.length);
      yield chunk;
    }
  }

  stop(): void {
    clearImmediate(this.handle);
  }

  private turn(): void {
    this.current.clear();
    this.handle = setImmediate(() => this.turn());
  }
}

/** A state machine whose snapshot comes in pieces of `pieceBytes`, without a pause between them. */
class EagerMachine extends ListMachine {
  constructor(
    private readonly meter: Meter,
    private readonly pieceBytes: number,
  ) {
    super();
  }

  override async *snapshot(): AsyncGenerator<Uint8Array> {
    const bytes = new TextEncoder().encode(this.words.join("\n"));
    for (let from = 0; from < bytes.length; from += this.pieceBytes) yield bytes.subarray(from, from + this.pieceBytes);
  }

  override restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return super.restore(this.meter.through("restored", chunks));
  }
}

describe("`paced` yields to I/O in the middle of a stream", () => {
  const pieces = async (chunks: readonly Uint8Array[]): Promise<{ bytes: Buffer; sizes: number[]; yields: number }> => {
    let yields = 0;
    const clock = { yield: (callback: () => void) => ((yields += 1), callback()) };
    const source = async function* (): AsyncGenerator<Uint8Array> {
      yield* chunks;
    };
    const all: Uint8Array[] = [];
    for await (const piece of paced(source(), clock)) all.push(piece);
    return { bytes: Buffer.concat(all), sizes: all.map(({ length }) => length), yields };
  };

  test("large pieces are split, and the bytes stay the same", async () => {
    const large = Uint8Array.from({ length: 2 * PACE_BYTES + 10 }, (_, i) => i % 251);
    const { bytes, sizes, yields } = await pieces([large]);
    expect(bytes.equals(large)).toBe(true);
    expect([sizes, yields]).toEqual([[PACE_BYTES, PACE_BYTES, 10], 2]);
  });

  test("several small pieces pass between two yields, but no more than 256", async () => {
    expect(
      await pieces([new Uint8Array(PACE_BYTES / 2), new Uint8Array(PACE_BYTES / 2), new Uint8Array(1)]),
    ).toMatchObject({ yields: 1 });
    const { sizes, yields } = await pieces(Array.from({ length: 1_000 }, () => new Uint8Array(1)));
    expect([sizes.length, yields]).toEqual([1_000, 3]); // a yield after every 256 pieces
    expect(await pieces([])).toMatchObject({ sizes: [], yields: 0 });
    expect(await pieces([new Uint8Array(0)])).toMatchObject({ sizes: [], yields: 0 });
  });

  test("an error of the source is passed on", async () => {
    const broken = async function* (): AsyncGenerator<Uint8Array> {
      yield new Uint8Array(1);
      throw new RangeError("no more");
    };
    const all = async (): Promise<void> => {
      for await (const _piece of paced(broken(), { yield: (callback) => callback() }));
    };
    await expect(all()).rejects.toThrow("no more");
  });
});

describe("S49 a big snapshot never blocks the event loop for long", () => {
  const total = WORDS.join("\n").length;
  let meter: Meter;
  let fixture: SnapshotFixture;
  beforeEach(() => (meter = new Meter()));
  afterEach(async () => {
    meter.stop();
    await fixture.cluster.stop();
  });

  const meterSaving = ({ options: { storage } }: NodeRun, stream: string): void => {
    const save = storage.saveSnapshot.bind(storage);
    storage.saveSnapshot = (meta, bytes, options) => save(meta, meter.through(stream, bytes), options);
  };

  test.each([
    ["in one piece", Infinity],
    ["in pieces", 10_000],
  ])(
    "taking, sending, receiving and restoring process a limited number of bytes per turn of the event loop (%s)",
    async (_name, pieceBytes) => {
      fixture = await SnapshotFixture.opened(() => ({ stateMachine: new EagerMachine(meter, pieceBytes) }));
      const { leader, cluster } = fixture;
      meterSaving(leader, "taken");
      await leader.node.propose("one more");
      await fixture.compact();
      expect(meter.totals.get("taken")).toBe(total + "\none more".length);

      fixture.watch({
        chunk: ({ data }) => {
          meter.note("sent", data.length);
          return "deliver";
        },
      });
      const machine = new EagerMachine(meter, pieceBytes);
      const d = await cluster.join("d", { stateMachine: machine });
      meterSaving(d, "received");
      const adding = leader.node.changeMembership({ add: { d: { address: "d:1", autoPromote: false } } });
      await cluster.until(() => machine.words.length === 11, "the snapshot");
      await adding;
      expect(machine.words).toEqual([...WORDS, "one more"]);
      for (const stream of ["taken", "sent", "received", "restored"]) {
        expect([stream, meter.totals.get(stream)]).toEqual([stream, total + "\none more".length]);
        expect(meter.most.get(stream)).toBeLessThanOrEqual(2 * PACE_BYTES); // the meter may count two turns as one
      }
    },
  );
});

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);
const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

async function read(queue: ByteQueue): Promise<number[]> {
  const all: number[] = [];
  for await (const piece of queue) all.push(...piece);
  return all;
}

describe("ByteQueue", () => {
  it("the reader gets every byte in order, also the bytes that were pushed before it began to read", async () => {
    const queue = new ByteQueue(() => undefined);
    queue.push(bytes(1, 2));
    const all = outcomeOf(read(queue));
    await settled();
    queue.push(bytes(3));
    queue.push(bytes(4, 5));
    await settled();
    queue.push(bytes(6));
    queue.end();
    await settled();
    expect(all).toMatchObject({ state: "resolved", value: [1, 2, 3, 4, 5, 6] });
  });

  it("`length` counts the unread bytes, and `onDrained` is called once the reader has taken them", async () => {
    let drained = 0;
    const queue = new ByteQueue(() => (drained += 1));
    queue.push(bytes(1, 2));
    queue.push(bytes(3));
    expect([queue.length, drained, queue.hasEnded]).toEqual([3, 0, false]);
    void outcomeOf(read(queue));
    await settled();
    expect([queue.length, drained]).toEqual([0, 1]);
    queue.end();
    expect(queue.hasEnded).toBe(true);
  });

  it("the reader gets the first error instead of the unread bytes", async () => {
    const queue = new ByteQueue(() => undefined);
    queue.push(bytes(1));
    queue.fail(new Error("first"));
    queue.fail(new Error("second"));
    expect(queue.hasEnded).toBe(true);
    await expect(read(queue)).rejects.toThrow("first");
  });

  it("a reader that waits for bytes gets the error", async () => {
    const queue = new ByteQueue(() => undefined);
    const all = outcomeOf(read(queue));
    await settled();
    queue.fail(new Error("gone"));
    await settled();
    expect(all).toMatchObject({ state: "rejected", error: { message: "gone" } });
  });
});

describe("crc32", () => {
  it("equals the CRC-32 of zlib", async () => {
    expect(crc32(new TextEncoder().encode("123456789"))).toBe(0xcbf43926);
    expect(crc32(new Uint8Array(0))).toBe(0);
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 20_000, size: "max" }), (bytes) =>
        expect(crc32(bytes)).toBe(zlibCrc32(bytes)),
      ),
    );
  });
});
