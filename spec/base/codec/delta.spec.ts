import { Baseline, type Delta, deltaOf } from "../../../lib/base/codec/delta.js";
import { EncodingError, msgpackCodec } from "../../../lib/index.js";

const ROWS = Array.from({ length: 5_000 }, (_, id) => ({ id, text: `the text of row ${id}` }));
const encode = (value: unknown): Uint8Array => msgpackCodec().encode(value);
const sentBytes = (delta: Delta): number =>
  delta.reduce<number>((sum, part) => sum + (typeof part === "number" ? 0 : part.length), 0);

describe("a delta", () => {
  it.each<[string, unknown, number]>([
    ["nothing has changed", ROWS, 0],
    ["a row is put first", [{ id: -1 }, ...ROWS], 0.06],
    ["a row is removed", ROWS.filter(({ id }) => id !== 2_500), 0.12],
    ["everything has changed", "x".repeat(100_000), 1],
  ])("restores the bytes, and carries little else than the change, if %s", (_, value, share) => {
    const [baseline, bytes] = [new Baseline([encode("another value"), encode(ROWS)], 7), encode(value)];
    const delta = deltaOf(bytes, baseline.signature);
    expect(Buffer.compare(baseline.restore(delta), bytes)).toBe(0);
    expect(sentBytes(delta)).toBeLessThanOrEqual(share * bytes.length);
  });

  it("is refused if it names an unknown chunk", () => {
    expect(() => new Baseline([], 0).restore([3])).toThrow(EncodingError);
  });

  it("has the signature that other releases compute", () => {
    expect(new Baseline([encode(ROWS.slice(0, 30))], 7).signature).toMatchInlineSnapshot(`
     {
       "bits": 8,
       "hashes": [
         7142463066958826,
         8818889866804318,
         4647827769285766,
       ],
       "seed": 7,
     }
    `);
  });
});
