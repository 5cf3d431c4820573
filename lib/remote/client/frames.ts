import { EncodingError, messageOf } from "../../base/errors.js";
import { Baseline } from "../../base/codec/delta.js";
import { frozenDecoder } from "../../base/codec/index.js";
import { patched } from "../../base/codec/patch.js";
import type { LogIndex } from "../../core/entry.js";
import type { Frame, Greeting } from "../member/protocol.js";
import { fromWire } from "../member/wire-errors.js";
import type { Outcome } from "../../store/queries/followed.js";

/** What one member has shown at the index of an action. */
export interface Received {
  readonly index: LogIndex;
  readonly view: unknown;
  /** True if the view has come whole, and so shares nothing with earlier ones. */
  readonly isWhole: boolean;
  readonly tag?: string | undefined;
  /** By the id of the query. Null if the member has sent only a view. */
  readonly answers: ReadonlyMap<number, Outcome> | null;
}

/** Folds the frames of a member into its view and its answers. */
export class FrameReader {
  /** Null until a stream has sent it. */
  greeting: Greeting | null = null;
  readonly #decode = frozenDecoder();

  /**
   * @param isFollowed false for the id of a query that nobody waits for any more.
   * @param baseline what the request has said that the client has, and `tagged` the views whose tags it has named.
   */
  constructor(
    private readonly isFollowed: (id: number) => boolean,
    private readonly baseline = new Baseline([], 0),
    private readonly tagged?: ReadonlyMap<string, unknown>,
  ) {}

  /** Returns `before` if the frame changes nothing. @throws the error of a stream's last frame. */
  after(before: Received | null, bytes: Uint8Array): Received | null {
    const frame = this.#frameOf(bytes);
    if (frame.type === "end") throw fromWire(frame.error);
    if (frame.type === "greeting") this.greeting = frame;
    if (frame.type === "answers") {
      const view = frame.view === null ? null : this.after(before, frame.view);
      const answers = new Map([...(before?.answers ?? [])].filter(([id]) => this.isFollowed(id)));
      for (const [id, news] of frame.answers) {
        if (!this.isFollowed(id)) continue;
        const { answer } = (answers.get(id) ?? {}) as { readonly answer?: unknown };
        answers.set(
          id,
          ArrayBuffer.isView(news) ? { answer: this.valueAfter(answer, news) } : { error: fromWire(news) },
        );
      }
      return { view: before?.view, isWhole: false, ...view, index: frame.index, answers };
    }
    const answers = before?.answers ?? null;
    if (frame.type === "view") return { index: frame.index, view: frame.view, isWhole: true, tag: frame.tag, answers };
    if (frame.type !== "patch" || before === null) return before;
    return { index: frame.index, view: patched(before.view, frame.patch), isWhole: false, answers };
  }

  /** An answer travels like a view: whole, or as a patch. */
  valueAfter(value: unknown, bytes: Uint8Array): unknown {
    return this.after({ index: 0, view: value, isWhole: false, answers: null }, bytes)?.view;
  }

  #frameOf(bytes: Uint8Array): Frame {
    try {
      const frame = this.#decode(bytes) as Frame;
      if (frame.type === "same") {
        if (this.tagged?.has(frame.tag) !== true) throw new Error("it names an unknown view");
        return { ...frame, type: "view", view: this.tagged.get(frame.tag) };
      }
      if (frame.type !== "delta") return frame;
      return { ...frame, type: "view", view: this.#decode(this.baseline.restore(frame.delta)) };
    } catch (error) {
      throw new EncodingError(`the member has sent a broken frame: ${messageOf(error)}`);
    }
  }
}
