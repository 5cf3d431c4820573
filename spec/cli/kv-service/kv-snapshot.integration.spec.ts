import * as fc from "fast-check";
import { encodeStore, type Stored, StoreDecoder } from "../../../lib/cli/kv-service/kv-snapshot.js";
import { BTree, type SortedMap } from "../../../lib/store/table/tree.js";

describe("a snapshot of the store", () => {
  it("is restored from chunks that were cut anywhere", async () => {
    const key = fc
      .string({ unit: "grapheme", minLength: 1, maxLength: 30 })
      .filter((k) => !/[\p{Cc}\p{Surrogate}]/u.test(k));
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(key, fc.uint8Array({ maxLength: 200 }))),
        fc.iterator(fc.integer({ min: 1, max: 300 }), { minLength: Infinity }),
        (pairs, sizes) => {
          const entries = mapOf(pairs);
          const content = decode(cut(bytesOf(7, entries), sizes));
          expect(content.index).toBe(7);
          expect([...content.entries.entries()]).toEqual([...entries.entries()]);
        },
      ),
    );
  });

  it("is restored from chunks with empty chunks between them", () => {
    const entries = mapOf([
      ["a", new Uint8Array([1])],
      ["b", new Uint8Array([2])],
    ]);
    const bytes = bytesOf(7, entries);
    const none = new Uint8Array(0);
    const chunks = [none, bytes.subarray(0, 42), none, bytes.subarray(42), none]; // a record ends at byte 42
    expect([...decode(chunks).entries.entries()]).toEqual([...entries.entries()]);
  });

  it("has chunks of at most 64 KiB, even if a value is larger", () => {
    const entries = mapOf([
      ["large", new Uint8Array(300_000).fill(7)],
      ["small", new Uint8Array(10)],
    ]);
    const chunks = [...encodeStore(1, entries.clone())];
    expect(Math.max(...chunks.map((c) => c.length))).toBeLessThanOrEqual(64 * 1024);
    expect(chunks.length).toBeGreaterThan(4);
    expect(decode(chunks).entries.get("large")?.value).toEqual(new Uint8Array(300_000).fill(7));
  });

  it("is refused if any single bit is flipped", () => {
    const bytes = bytesOf(
      3,
      mapOf([
        ["a", new Uint8Array([1, 2, 3])],
        ["b", new Uint8Array(9)],
      ]),
    );
    for (let bit = 0; bit < bytes.length * 8; bit += 1) {
      const damaged = bytes.slice();
      damaged[bit >> 3] = (damaged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
      expect(() => decode([damaged])).toThrow(/the snapshot|not a snapshot/);
    }
  });

  it("is refused if it is truncated anywhere, or has bytes after its end", () => {
    const bytes = bytesOf(3, mapOf([["a", new Uint8Array([1, 2, 3])]]));
    for (let length = 0; length < bytes.length; length += 1)
      expect(() => decode([bytes.subarray(0, length)])).toThrow("cut short");
    expect(() => decode([bytes, new Uint8Array(1)])).toThrow("after its end");
  });

  it("is refused if it has another format version, and the error names both versions", () => {
    const bytes = bytesOf(0, mapOf([]));
    bytes[7] = 9;
    expect(() => decode([bytes])).toThrow("version 9, but this build reads up to version 5");
    expect(() => decode([new TextEncoder().encode("something entirely different")])).toThrow(
      "not a snapshot of a key-value store",
    );
  });

  it("is copied while it is restored, so its chunks may change later", () => {
    const bytes = bytesOf(1, mapOf([["a", new Uint8Array([1])]]));
    const content = decode([bytes]);
    bytes.fill(0xff);
    expect(content.entries.get("a")?.value).toEqual(new Uint8Array([1]));
  });
});

function mapOf(pairs: readonly (readonly [string, Uint8Array])[]): SortedMap<string, Stored> {
  const entries = new BTree<string, Stored>();
  pairs.forEach(([key, value], i) => entries.set(key, { value, revision: i + 1 }));
  return entries;
}

function bytesOf(index: number, entries: SortedMap<string, Stored>): Uint8Array {
  return new Uint8Array(Buffer.concat([...encodeStore(index, entries.clone())]));
}

function* cut(bytes: Uint8Array, sizes: Iterator<number>): IterableIterator<Uint8Array> {
  for (let at = 0; at < bytes.length;) {
    const size = sizes.next().value as number;
    yield bytes.subarray(at, at + size);
    at += size;
  }
}

function decode(chunks: Iterable<Uint8Array>): ReturnType<StoreDecoder["end"]> {
  const decoder = new StoreDecoder();
  for (const chunk of chunks) decoder.push(chunk);
  return decoder.end();
}
