import { type Comparable, type Page, StablePage } from "../../base/comparable.js";
import { isPromise } from "../../base/ports.js";
import { Digest, type DigestCache, digestOf } from "../../base/codec/digest.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { type Pattern, patternsBelow } from "../../base/codec/path.js";
import { type Child, childrenOf, containerKindOf } from "./children.js";
import { type Request, shortened, type Survey } from "./messages.js";
import { preview } from "./preview.js";

/** Each child of an array or object has a position below this. */
export const POSITIONS = 2 ** 46;
const PARTS = 8;
/** About 0.1 ms. */
const STEP_WORK = 20_000;

/** Work that may be paused at each `yield`. */
export type Steps<T> = Generator<void, T>;

/** A page of the state at one index. It stays as it is while the state machine goes on. */
export class Sample {
  /** Undefined on the last page. */
  readonly next: unknown;
  readonly isOfAnyVersion: boolean;
  /** Call it before the state machine goes on. See `TimerDigests`. */
  readonly timersByBytes: (() => string) | undefined;
  private readonly hash: Digest;
  private readonly timers: string | undefined;
  /** The digest without the timers. */
  private ofState = "";
  private pauseAt = STEP_WORK;
  /** The value that the surveys have led to. */
  private place: { readonly value: unknown; readonly ignored: readonly Pattern[] };
  /** The first child in each part of the latest survey, by its position. */
  private firstChildren = new Map<number, Child>();

  /** @throws the error of `comparable`, or an error that says what is wrong with its page. */
  constructor(comparable: Comparable, from: unknown, ignored: readonly Pattern[], cache: DigestCache) {
    const page = stablePage(comparable(from));
    this.next = page.next ?? undefined;
    this.isOfAnyVersion = page.isOfAnyVersion;
    this.timers = page.timers?.byValue;
    this.timersByBytes = page.timers?.byBytes;
    this.hash = new Digest(cache);
    this.place = { value: page.data, ignored };
  }

  /** The digest of the page's data alone, once `digest` has ended. */
  get ofData(): string {
    return this.hash.text;
  }

  /** Call it first. It also covers where the next page begins. */
  *digest(): Steps<string> {
    yield* this.hashOf(this.place.value, this.place.ignored);
    this.ofState = this.next === undefined ? this.hash.text : digestOf([this.hash.text, this.next]).text;
    return this.digestWith(this.timers);
  }

  /** Call it after `digest`. */
  digestWith(timers: string | undefined): string {
    return timers === undefined ? this.ofState : digestOf({ state: this.ofState, timers }).text;
  }

  *survey({ enter, low, high }: Extract<Request, { type: "survey" }>): Steps<Survey> {
    const key = enter === null ? null : this.enter(enter);
    const { ofState } = this;
    const { value, ignored } = this.place;
    const kind = containerKindOf(value);
    if (kind === null) return { key, kind: "other", parts: [], ofState };
    const parts = new Array<Part | null>(PARTS).fill(null);
    for (const entry of childrenOf(value)) {
      const [name] = entry;
      const position = this.positionOf(name);
      if (this.isPauseDue()) yield;
      if (position < low || position > high) continue;
      const below = patternsBelow(ignored, name);
      const child = below === null ? undefined : entry[1];
      if (child === undefined && kind === "object") continue;
      yield* this.hashOf([position, child], below?.map((pattern) => ["1", ...pattern]) ?? []);
      const at = Math.floor(((position - low) / (high - low + 1)) * PARTS);
      parts[at] = added(parts[at] ?? null, position, entry, this.hash);
    }
    this.firstChildren = new Map(parts.flatMap((part) => (part === null ? [] : [[part.first, part.firstChild]])));
    const summaries = parts.map(
      (part) => part && { sum: `${part.high} ${part.low}`, first: part.first, last: part.last },
    );
    return { key, kind, parts: summaries, ofState };
  }

  show(): string {
    return shortened(preview(this.place.value));
  }

  private enter(position: number): string | null {
    const [key, value] = this.firstChildren.get(position) ?? [];
    this.place = { value, ignored: key === undefined ? [] : (patternsBelow(this.place.ignored, key) ?? []) };
    return key === undefined ? null : shortened(String(key));
  }

  /** Orders keys by their first two characters, and then by their hash. Sorting all keys would block the thread. */
  private positionOf(key: string | number): number {
    this.hash.work += 8;
    if (typeof key === "number") return key;
    const codeAt = (at: number): number => Math.min(127, key.charCodeAt(at) || 0);
    return (codeAt(0) * 128 + codeAt(1)) * 2 ** 32 + (this.hash.begin(key).high >>> 0);
  }

  private *hashOf(value: unknown, ignored: readonly Pattern[]): Steps<void> {
    this.hash.begin(value, ignored);
    while (!this.hash.step(this.pauseAt)) if (this.isPauseDue()) yield;
  }

  private isPauseDue(): boolean {
    if (this.hash.work < this.pauseAt) return false;
    this.pauseAt = this.hash.work + STEP_WORK;
    return true;
  }
}

interface Part {
  readonly high: number;
  readonly low: number;
  readonly first: number;
  readonly firstChild: Child;
  readonly last: number;
}

function added(part: Part | null, position: number, child: Child, { high, low }: Digest): Part {
  if (part === null) return { high, low, first: position, firstChild: child, last: position };
  const { first, firstChild } = position < part.first ? { first: position, firstChild: child } : part;
  const last = Math.max(part.last, position);
  return { high: (part.high + high) | 0, low: (part.low + low) | 0, first, firstChild, last };
}

/** The state machine may change its data in place, so its page is copied. */
export function stablePage(page: Page | null | undefined): StablePage {
  if (page instanceof StablePage) return page;
  if (isPromise(page)) page.catch(() => undefined); // an unhandled rejection would end the process
  if (typeof page !== "object" || page === null || !("data" in page))
    throw new TypeError("comparable() must return { data, next }, and must not be async");
  const codec = msgpackCodec<Page>();
  const { data, next } = codec.decode(codec.encode({ data: page.data, next: page.next }));
  return new StablePage(data, next);
}
