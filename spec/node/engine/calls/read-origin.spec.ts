import { decodeReadOrigin, encodeReadOrigin } from "../../../../lib/node/engine/calls/read-origin.js";

describe("the payload of a request for a read index", () => {
  it("keeps its bytes, and is read from anywhere in a frame", () => {
    const origin = { id: "b", term: 2, incarnation: Number.MAX_SAFE_INTEGER };
    const payload = encodeReadOrigin(origin);
    expect(Buffer.from(payload).toString("hex")).toBe("4000000000000000433fffffffffffff");
    expect(decodeReadOrigin("b", Uint8Array.of(9, ...payload, 9).subarray(1, -1))).toEqual(origin);
  });

  it.each([0, 15, 17])("is ignored if it has %i bytes", (length) => {
    const bytes = Uint8Array.of(...encodeReadOrigin({ term: 2, incarnation: 3 }), 0);
    expect(decodeReadOrigin("b", bytes.subarray(0, length))).toBeNull();
  });

  it.each([0, -1, 1.5, 2 ** 53, Infinity, NaN])("is ignored if it has the number %d", (wrong) => {
    expect(decodeReadOrigin("b", encodeReadOrigin({ term: wrong, incarnation: 3 }))).toBeNull();
    expect(decodeReadOrigin("b", encodeReadOrigin({ term: 2, incarnation: wrong }))).toBeNull();
  });
});
