import type { ObservedTurn } from "../../lib/node/engine/turn-loop.js";
import { Transcript } from "../../lib/testing/simulation/transcript.js";

/** Until the mocks are restored, transcripts leave out all sentences, so that rewording one changes no digest. */
export function hideWordingFromTranscripts(): void {
  const { note, turn } = Transcript.prototype;
  jest.spyOn(Transcript.prototype, "note").mockImplementation(function (this: Transcript, at, text) {
    note.call(this, at, factsIn(text));
  });
  jest.spyOn(Transcript.prototype, "turn").mockImplementation(function (this: Transcript, at, runId, observed) {
    const { now, inputs, output, events } = observed;
    turn.call(this, at, runId, withoutSentences({ now, inputs, output, events }) as ObservedTurn);
  });
}

/** The numbers and the classes of errors, in any order. They tell one answer to a client from another. */
function factsIn(note: string): string {
  return (note.match(/\d+|\w+Error/g) ?? []).sort().join();
}

/** Names, ids and codes have no spaces. */
function withoutSentences(value: unknown): unknown {
  if (typeof value === "string") return value.includes(" ") ? "…" : value;
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return value;
  if (Array.isArray(value)) return value.map(withoutSentences);
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withoutSentences(field)]));
}
