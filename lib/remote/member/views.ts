import { CommandTooLargeError, EncodingError } from "../../base/errors.js";
import { deltaOf, type Signature } from "../../base/codec/delta.js";
import { encodeCommand, viewCodec } from "../../base/codec/index.js";
import { kindOfCopied } from "../../base/codec/plain-data.js";
import type { LogIndex } from "../../core/entry.js";
import { newSecret, secureRandom } from "../../store/coordination/clock-and-random.js";
import type { ReadSet } from "../../store/queries/table-versions.js";
import { synchronous } from "../../store/reducer/checked-state.js";
import type { Served } from "../../store/store.js";
import { type KnownChanges, memberPatchBetween } from "../../base/codec/member-patch.js";
import type { Frame } from "./protocol.js";
import type { Rights } from "./rights.js";

/** A view that a client has been sent. */
export interface SentView {
  readonly value: unknown;
  /** The encoded view has at most this length. */
  readonly maxBytes: number;
}

/** Brings a client up to date. */
export interface Update extends SentView {
  readonly frame: Uint8Array;
  readonly isEmpty: boolean;
}

type View = NonNullable<Rights["view"]>;

interface Computed {
  readonly value: unknown;
  readonly readSet?: ReadSet;
}

const NOTHING: SentView = { value: Symbol("no view yet"), maxBytes: 0 };
/** The frames that are kept for other clients have about this many times `maxViewBytes`. */
const KEPT_VIEWS = 4;
/** A shorter frame gains nothing from a delta. Every `same` frame is shorter. */
const SHORT_BYTES = 128;

/** A view or an answer has more than `maxViewBytes`. */
export class TooLargeError extends EncodingError {}

/** Encodes the views of the current state, and the answers of queries. Clients with the same view and the same previous view share the bytes. */
export class Views {
  private readonly codec = viewCodec<unknown>();
  private index: LogIndex = -1;
  private values = new Map<View | string, Computed>();
  private known: KnownChanges = new Map();
  /** By the new value, then by the previous one. */
  private updates = new Map<unknown, Map<unknown, Update>>();
  private keptBytes = 0;
  /** By each frame that has a tag, and by its view if that can't change. */
  private readonly labels = new WeakMap<object, { readonly tag: string; readonly maxBytes: number }>();
  private readonly tagPrefix = newSecret(secureRandom).slice(0, 20);
  private tagCount = 0;

  constructor(
    private readonly served: Pick<Served<unknown, unknown>, "shown" | "isMutable" | "tableVersions">,
    private readonly maxViewBytes: number,
  ) {}

  /**
   * @param key is the same for views that return the same. That of a followed query is a string.
   * @param tags those of the views that the client has. Such a view is not encoded again.
   * @throws {EncodingError} if the view is too large or not plain data. Also throws the exception of `view`.
   */
  update(view: View, previous: SentView = NOTHING, key: View | string = view, tags?: readonly string[]): Update {
    this.forgetIfDue();
    const computed = this.values.get(key) ?? this.track(view, key);
    const update = this.sameAs(computed.value, tags) ?? this.updateTo(computed.value, previous);
    this.values.set(key, computed); // only now, because `keptBytes` has no value that was too large
    return update;
  }

  /** What a query has read for the answer that `update` has just returned, perhaps in its run for another client. */
  readSetOf(key: string): ReadSet | undefined {
    return this.values.get(key)?.readSet;
  }

  /** The length of the frame with this whole value. @throws {EncodingError} */
  bytesOf(value: unknown): number {
    this.forgetIfDue();
    return this.updateTo(value, NOTHING).maxBytes;
  }

  get currentIndex(): LogIndex {
    return this.served.shown.value.index;
  }

  /** Encodes a frame whose parts have met the limit. */
  encodeFrame(frame: Frame): Uint8Array {
    return this.codec.encode(frame);
  }

  /** Leaves out of a `view` frame of the current index what the client has already. */
  shorten(frame: Uint8Array, has: Signature): Uint8Array {
    if (frame.length < SHORT_BYTES) return frame;
    const { index } = this;
    const tag = this.labels.get(frame)?.tag;
    const head = tag === undefined ? { index } : { index, tag };
    // The view is the frame's last field, and null takes one byte. This saves encoding the view a second time.
    const headBytes = this.encodeFrame({ type: "view", ...head, view: null }).length - 1;
    const shortened = this.encodeFrame({ type: "delta", ...head, delta: deltaOf(frame.subarray(headBytes), has) });
    return shortened.length < frame.length ? shortened : frame;
  }

  /** Drops the shared bytes. Without this call, they pile up while the state stays the same. */
  forget(index = this.index): void {
    this.index = index;
    this.values = new Map();
    this.known = new Map();
    this.updates = new Map();
    this.keptBytes = 0;
  }

  private forgetIfDue(): void {
    const index = this.currentIndex;
    if (index !== this.index || this.keptBytes > KEPT_VIEWS * this.maxViewBytes) this.forget(index);
  }

  private track(view: View, key: View | string): Computed {
    const { shown, tableVersions } = this.served;
    const compute = (): unknown => this.compute(view, shown.value.state);
    if (tableVersions === undefined || typeof key !== "string") return { value: compute() };
    const { result, readSet } = tableVersions.track(compute);
    return { value: result, readSet };
  }

  private sameAs(value: unknown, tags: readonly string[] = []): Update | null {
    const { tag, maxBytes = 0 } = this.labels.get(value as object) ?? {};
    if (tag === undefined || !tags.includes(tag)) return null;
    return { value, frame: this.encodeFrame({ type: "same", index: this.index, tag }), maxBytes, isEmpty: false };
  }

  private updateTo(value: unknown, previous: SentView): Update {
    const known = this.updates.get(value)?.get(previous.value);
    if (known !== undefined) return known;
    const update = this.encodeUpdate(value, previous);
    this.updates.set(value, (this.updates.get(value) ?? new Map<unknown, Update>()).set(previous.value, update));
    this.keptBytes += Math.max(update.frame.length, Object.isFrozen(value) ? 0 : update.maxBytes);
    return update;
  }

  /** A state that can change in place must be copied, or the next comparison would find no change. */
  private compute(view: View, state: unknown): unknown {
    const value = synchronous(resultOf(view, state), "a grant's `view`");
    return this.served.isMutable ? this.codec.decode(this.encode(value)) : value;
  }

  private encodeUpdate(value: unknown, previous: SentView): Update {
    const { index } = this;
    if (previous === NOTHING) {
      const isFrozen = typeof value === "object" && value !== null && Object.isFrozen(value);
      const known = this.labels.get(value as object)?.tag;
      const tag = known ?? `${this.tagPrefix}${(this.tagCount += 1)}`;
      const frame = this.encode({ type: "view", index, ...(isFrozen && { tag }), view: value } satisfies Frame);
      const label = { tag, maxBytes: frame.length };
      if (isFrozen) this.labels.set(frame, label);
      // Only after the encoding, which bounds the size and the depth of the view.
      if (isFrozen && known === undefined && isDeeplyFrozen(value)) this.labels.set(value, label);
      return { value, frame, maxBytes: frame.length, isEmpty: false };
    }
    const patch = memberPatchBetween(previous.value, value, this.known);
    const frame = this.tryEncode({ type: "patch", index, patch });
    if (frame === null) return this.updateTo(value, NOTHING);
    const maxBytes = previous.maxBytes + (patch.length === 0 ? 0 : frame.length);
    const update = { value, frame, maxBytes, isEmpty: patch.length === 0 };
    if (update.isEmpty || (maxBytes <= this.maxViewBytes && frame.length < previous.maxBytes / 2)) return update;
    // The view may be smaller than its patch, or may have outgrown its limit. Only encoding it can tell.
    const whole = this.updateTo(value, NOTHING);
    return whole.frame.length < frame.length ? whole : { ...update, maxBytes: whole.maxBytes };
  }

  /** If a patch can't be encoded, the whole view may still fit, or gives the better error. */
  private tryEncode(frame: Frame): Uint8Array | null {
    try {
      return this.encode(frame);
    } catch (error) {
      if (error instanceof EncodingError) return null;
      throw error;
    }
  }

  private encode(value: unknown): Uint8Array {
    try {
      return encodeCommand(this.codec, value, this.maxViewBytes);
    } catch (error) {
      if (!(error instanceof CommandTooLargeError)) throw error;
      throw new TooLargeError(
        `the view has more than ${this.maxViewBytes} bytes; give the user a smaller \`view\`, or raise limits.maxViewBytes`,
      );
    }
  }
}

/** A client gets the `EncodingError` about its own view. One that the function throws may be about any data. */
function resultOf(view: View, state: unknown): unknown {
  try {
    return view(state);
  } catch (cause) {
    throw cause instanceof EncodingError ? new Error(cause.message, { cause }) : cause;
  }
}

/** A getter can give another value each time. Dates and bytes can't be frozen, and count as constant, as in a state. */
function isDeeplyFrozen(value: unknown): boolean {
  const kind = kindOfCopied(value);
  if (kind !== "array" && kind !== "object") return true;
  if (!Object.isFrozen(value)) return false;
  if (kind === "array") return (value as unknown[]).every(isDeeplyFrozen);
  return Object.keys(value as object).every((key) => {
    const field = Object.getOwnPropertyDescriptor(value, key);
    return field?.get === undefined && isDeeplyFrozen(field?.value);
  });
}
