import type { ObservedTurn } from "../../lib/node/engine/turn-loop.js";
import { Transcript } from "../../lib/testing/simulation/transcript.js";
import { hideWordingFromTranscripts } from "../support/without-wording.js";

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

describe("a pinned digest", () => {
  beforeEach(hideWordingFromTranscripts);
  afterEach(() => jest.restoreAllMocks());

  it("covers the codes in a turn, but not its sentences", () => {
    const digest = digestOf([{ reason: "timeout", message: "a waits for b" }]);
    expect(digestOf([{ reason: "timeout", message: "b has not answered" }])).toBe(digest);
    expect(digestOf([{ reason: "refused", message: "a waits for b" }])).not.toBe(digest);
  });

  it("covers the answer that a note tells, but not its words", () => {
    const digestOfNote = (text: string) => {
      const transcript = new Transcript();
      transcript.note(0, text);
      return transcript.digest;
    };
    const digest = digestOfNote("a gets TimeoutError for command 7");
    expect(digestOfNote("command 7 of a fails with a TimeoutError")).toBe(digest);
    expect(digestOfNote("a gets TimeoutError for command 8")).not.toBe(digest);
    expect(digestOfNote("a gets StoppedError for command 7")).not.toBe(digest);
  });
});
