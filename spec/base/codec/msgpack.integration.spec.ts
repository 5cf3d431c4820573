import { runInThisContext } from "node:vm";
import * as fc from "fast-check";
import { Packr } from "msgpackr";
import { EncodingError } from "../../../lib/base/errors.js";
import { decodeFrozen, encodeCommand, encodeInSlices, msgpackCodec } from "../../../lib/base/codec/index.js";
import { recordOf } from "../../support/codec-record.js";

const codec = msgpackCodec<unknown>();

/** Random values of all kinds that the codec can encode. */
const values = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    fc.constantFrom(null, undefined, true, false),
    fc.integer(),
    fc.maxSafeInteger(),
    fc.double().map((x) => (Object.is(x, -0) ? 0 : x)),
    fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n }),
    fc.string({ unit: "grapheme", maxLength: 80 }),
    fc.date({ noInvalidDate: true, min: new Date(0), max: new Date("2100-01-01") }),
    fc.uint8Array({ maxLength: 300 }),
    fc.array(tie("value"), { maxLength: 20 }),
    fc.dictionary(
      fc.string({ maxLength: 10 }).filter((key) => key !== "__proto__"),
      tie("value"),
      { noNullPrototype: true },
    ),
  ),
})).value;

describe("msgpackCodec", () => {
  it("decodes every value that it can encode", async () => {
    await fc.assert(
      fc.property(values, (value) => {
        expect(codec.decode(codec.encode(value))).toEqual(value);
      }),
    );
  });

  it("S100 preserves the values that other codecs change", () => {
    const texts = [0, 10, 30, 62, 254, 300, 70_000].flatMap((length) =>
      ["a", "\uFEFF", "\uFEFF\uFEFF", "é", "\0", "\uFFFD", "😀", "\uD83D", "\uDE00\uD83D"].map(
        (start) => start + "x".repeat(length),
      ),
    );
    const numbers = [0, 5, 7, 8, 16, 31, 32, 53].flatMap((bits) => [-1, 0, 1].map((step) => 2 ** bits + step));
    const samples = [
      ...texts.flatMap((text) => [text, { [text]: 1 }, ["before", text, "after"]]),
      [...numbers, ...numbers.map((number) => -number), NaN, Infinity],
      [-8.64e15, -1, 999, 8.64e15].map((ms) => new Date(ms)),
      [15, 16, 65_535, 65_536].map((length) => Array.from({ length }, () => null)),
    ];
    for (const value of samples) expect(codec.decode(codec.encode(value))).toEqual(value);
  });

  it("reads the bytes of another MessagePack library, and writes bytes that this library reads", async () => {
    const other = new Packr({ useRecords: false, variableMapSize: true });
    for (const value of await fc.sample(values, { numRuns: 500, seed: 1 })) {
      expect(codec.decode(other.pack(value))).toEqual(value);
      expect(other.unpack(codec.encode(value))).toEqual(value);
    }
  });

  it("gives the bytes, the values and the refusals that release 31703e7e gives", () => {
    expect(recordOf(msgpackCodec(), 1, 400)).toBe("288f6be7563f7fdd");
  });

  it("goes on after the buffer of a result was transferred", () => {
    const own = msgpackCodec<string>();
    const { buffer } = own.encode("first");
    structuredClone(buffer, { transfer: [buffer as ArrayBuffer] });
    expect(own.decode(own.encode("second"))).toBe("second");
  });

  it("encodes equal values to equal bytes", async () => {
    await fc.assert(
      fc.property(values, values, (value, other) => {
        const first = codec.encode(value);
        codec.encode(other);
        expect(codec.encode(value)).toEqual(first);
      }),
    );
  });

  it("never overwrites encoded bytes, and keeps no large buffer alive for them", () => {
    const first = codec.encode("first");
    const copy = first.slice();
    for (let i = 0; i < 5000; i += 1) codec.encode("another");
    expect(first).toEqual(copy);
    expect(first.buffer.byteLength).toBeLessThanOrEqual(Buffer.poolSize);
    const large = codec.encode("x".repeat(10_000));
    expect(large.buffer.byteLength).toBe(large.length);
  });

  it("keeps no reference to the decoded bytes", () => {
    const bytes = codec.encode({ name: "x".repeat(200), data: new Uint8Array([1, 2, 3]) });
    const decoded = codec.decode(bytes);
    bytes.fill(0xff);
    expect(decoded).toEqual({ name: "x".repeat(200), data: new Uint8Array([1, 2, 3]) });
    expect((decoded as { data: Uint8Array }).data.constructor).toBe(Uint8Array);
  });

  it.each([
    ["new Map()", "is an instance of Map"],
    ["new Set()", "is an instance of Set"],
    ["new Float32Array(3)", "is an instance of Float32Array"],
    ["new ArrayBuffer(3)", "is an instance of ArrayBuffer"],
    ["new (class Money { cents = 1 })()", "is an instance of Money"],
    ["new (class List extends Array {})()", "is an instance of List"],
    ["new Error()", "is an instance of Error"],
    ["/x/", "is an instance of RegExp"],
    ["new Date(NaN)", "is an invalid Date"],
    ["() => 1", "is a function"],
    ["2n ** 64n", "is a bigint of more than 64 bits"],
  ])("refuses %s, and says where it is", (source, problem) => {
    expect(() => codec.encode({ list: [0, runInThisContext(source)] })).toThrow(`value.list.1 ${problem}`);
  });

  it("accepts plain data that was created outside Jest's context", () => {
    const value: unknown = runInThisContext(
      "({ a: [new Date(5), Uint8Array.of(1), Buffer.of(2), Object.create(null)] })",
    );
    expect(codec.decode(codec.encode(value))).toStrictEqual({
      a: [new Date(5), Uint8Array.of(1), Uint8Array.of(2), {}],
    });
  });

  it("encodes a value whose getter uses the same codec", () => {
    const value = {
      a: 1,
      get b() {
        return codec.encode("inner").length;
      },
    };
    expect(codec.decode(codec.encode(value))).toEqual({ a: 1, b: 6 });
  });

  it("returns a value or throws an EncodingError for random bytes, and no value has a foreign prototype", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        let decoded: unknown;
        try {
          decoded = codec.decode(bytes);
        } catch (error) {
          expect(error).toBeInstanceOf(EncodingError);
          return;
        }
        if (typeof decoded === "object" && decoded !== null) {
          expect([Object.prototype, Array.prototype, Uint8Array.prototype, Date.prototype]).toContain(
            Object.getPrototypeOf(decoded),
          );
        }
      }),
      { numRuns: 2000 },
    );
  });

  it("returns a value or throws an EncodingError for damaged bytes", async () => {
    await fc.assert(
      fc.property(values, fc.nat(), fc.integer({ min: 0, max: 255 }), fc.nat(), (value, at, byte, cut) => {
        const bytes = codec.encode(value);
        bytes[at % bytes.length] = byte;
        try {
          codec.decode(bytes.subarray(0, bytes.length - (cut % 3)));
        } catch (error) {
          expect(error).toBeInstanceOf(EncodingError);
        }
      }),
      { numRuns: 2000 },
    );
  });

  it("throws for every truncated value", () => {
    const bytes = codec.encode({
      a: [1, 2.5, "text"],
      b: new Uint8Array(40),
      c: new Date(1e12),
      d: 2n ** 40n,
      e: undefined,
      f: "y".repeat(300),
    });
    for (let cut = 0; cut < bytes.length; cut += 1)
      expect(() => codec.decode(bytes.subarray(0, cut))).toThrow(/not a valid MessagePack value/);
  });

  const hostile: [string, Uint8Array, RegExp][] = [
    ["no bytes", Uint8Array.of(), /truncated at byte 0/],
    ["bytes after the value", Uint8Array.of(0x01, 0x02), /trailing bytes at byte 1/],
    [
      "a __proto__ key",
      Buffer.concat([Uint8Array.of(0x81, 0xa9), Buffer.from("__proto__"), Uint8Array.of(0x80)]),
      /key __proto__/,
    ],
    [
      "a __proto__ key with a longer header",
      Buffer.concat([Uint8Array.of(0x81, 0xd9, 9), Buffer.from("__proto__"), Uint8Array.of(0x80)]),
      /key __proto__/,
    ],
    ["a key that is not a string", Uint8Array.of(0x81, 0x90, 0x01), /key that is not a string/],
    ["an array of 4 billion elements", Uint8Array.of(0xdd, 0xff, 0xff, 0xff, 0xff), /truncated/],
    ["a map of 4 billion entries", Uint8Array.of(0xdf, 0xff, 0xff, 0xff, 0xff), /truncated/],
    ["a string of 4 GiB", Uint8Array.of(0xdb, 0xff, 0xff, 0xff, 0xff), /truncated/],
    ["bytes of 4 GiB", Uint8Array.of(0xc6, 0xff, 0xff, 0xff, 0xff), /truncated/],
    ["65 levels of nesting", new Uint8Array(66).fill(0x91), /nested deeper than 64/],
    ["a million levels of nesting", new Uint8Array(1_000_000).fill(0x91), /nested deeper than 64/],
    [
      "more than a million values",
      Buffer.concat([Uint8Array.of(0xdd, 0, 0x0f, 0x42, 0x41), new Uint8Array(1_000_001)]),
      /more than 1000000 values/,
    ],
    ["a record definition", Uint8Array.of(0xd4, 0x72, 0x40, 0x91, 0xa1, 0x61, 0x01), /type 0xd4/],
    ["a regular expression", Uint8Array.of(0xd4, 0x78, 0x00, 0x92, 0xa1, 0x61, 0xa0), /type 0xd4/],
    ["a pointer", Uint8Array.of(0xd6, 0x70, 0, 0, 0, 1), /type 0xd6/],
    ["a typed array", Uint8Array.of(0xc7, 0x02, 0x74, 0x01, 0x05), /type 0xc7/],
    ["bundled strings", Uint8Array.of(0xd6, 0x62, 0xff, 0xff, 0xff, 0xff, 0x01), /type 0xd6/],
    ["the byte 0xc1, which MessagePack never uses", Uint8Array.of(0xc1), /type 0xc1/],
    ["a string that is not UTF-8", Uint8Array.of(0xa2, 0xc3, 0x28), /not UTF-8/],
  ];
  it.each(hostile)("refuses %s", (_name, bytes, message) => {
    expect(() => codec.decode(bytes)).toThrow(message);
    expect(({} as Record<string, unknown>)["polluted"]).toBeUndefined();
  });

  it("throws for a value that it could not decode", () => {
    let deep: unknown = 1;
    for (let i = 0; i < 70; i += 1) deep = [deep];
    const cyclic: unknown[] = [];
    cyclic.push(cyclic);
    for (const value of [
      deep,
      cyclic,
      new Array(2),
      new Array(1_000_000).fill(0),
      Symbol("s"),
      2n ** 70n,
      JSON.parse('{"__proto__":1}') as unknown,
    ])
      expect(() => codec.encode(value)).toThrow(Error);
    expect(codec.decode(codec.encode("still working"))).toBe("still working");
  });
});

it("a value that is encoded in slices can be decoded from chunks of any size, in a buffer that is used again", async () => {
  await fc.assert(
    fc.property(values, fc.integer({ min: 1, max: 40 }), async (value, size) => {
      const bytes = Buffer.concat([...encodeInSlices(value)]);
      async function* chunks(): AsyncGenerator<Uint8Array> {
        const buffer = Buffer.alloc(size);
        for (let at = 0; at < bytes.length; at += size) yield buffer.subarray(0, bytes.copy(buffer, 0, at));
      }
      expect(await decodeFrozen(chunks())).toEqual(value);
    }),
  );
});

describe("encodeCommand", () => {
  it.each([
    ["text", "x".repeat(100_000)],
    ["text that is not ASCII", "é".repeat(50_000)],
    ["bytes", new Uint8Array(100_000)],
    ["numbers", new Array(10_000).fill(0.5)],
  ])("gives up on too much %s before it has read the whole command", (_name, part) => {
    const getter = jest.fn(() => part);
    const command = Array.from({ length: 90 }, () =>
      Object.defineProperty({}, "part", { get: getter, enumerable: true }),
    );
    expect(() => encodeCommand(codec, command, 1_000_000)).toThrow(
      /has at least \d+ bytes, and maxCommandBytes allows 1000000;/,
    );
    expect(getter.mock.calls.length).toBeLessThan(25);
  });

  it.each([100, 1_000_000])("takes a command of exactly %i bytes, and no longer one", (limit) => {
    const text = "é" + "x".repeat(limit - (limit === 100 ? 4 : 7));
    expect(encodeCommand(codec, text, limit)).toHaveLength(limit);
    expect(() => encodeCommand(codec, text + "x", limit)).toThrow(`allows ${limit};`);
  });

  it("uses an `encode` that replaces that of the codec", () => {
    expect(encodeCommand({ ...codec, encode: () => Uint8Array.of(7) }, "x", 100, 2)).toEqual(Uint8Array.of(0, 0, 7));
  });
});

test("keys that look like indexes survive, also the highest", () => {
  const codec = msgpackCodec<unknown>();
  // MessagePack may list them in any order: { "4294967294": 1, "999": 2 }
  const bytes = new Uint8Array([0x82, ...codec.encode("4294967294"), 1, ...codec.encode("999"), 2]);
  expect(codec.decode(bytes)).toStrictEqual({ 999: 2, 4294967294: 1 });
  expect(codec.decode(codec.encode({ a: 1, 999: 2 }))).toStrictEqual({ 999: 2, a: 1 });
});
