import type { ObservedTurn } from "../../lib/node/engine/turn-loop.js";
import { Transcript } from "../../lib/testing/simulation/transcript.js";

function digestOf(output: unknown): string {
  const transcript = new Transcript();
  transcript.turn(0, "a-1", { now: 0, inputs: [], output, events: [] } as unknown as ObservedTurn);
  return transcript.digest;
}

describe("the digest of a transcript", () => {
  it("is different for different values", () => {
    const values = [true, false, undefined, null, 0, -0, 1, 2, 3, 4, 5, 6, 7, 0.5, "", "0", [], [0], {}, { a: 0 }];
    expect(new Set(values.map(digestOf)).size).toBe(values.length);
  });
});
