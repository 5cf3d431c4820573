import { Subject } from "rxjs";
import { Baseline } from "../../base/codec/delta.js";
import { viewCodec } from "../../base/codec/index.js";
import { patchBetween, patched } from "../../base/codec/patch.js";
import { AccessError } from "../../base/errors.js";
import { CurrentBroadcast } from "../../base/subjects.js";
import type { ClockAndRandom } from "../../store/coordination/clock-and-random.js";
import type { LogIndex } from "../../core/entry.js";
import { type Calls, RENEWAL_MS } from "../member/protocol.js";
import { FrameReader, type Received } from "./frames.js";
import type { RemoteQueries } from "./remote-queries.js";
import { MAX_TAGGED_VIEWS, MIN_BASELINE_BYTES } from "./tuning.js";

/** A view, and the index of the last action in its state. */
export interface Shown {
  readonly index: LogIndex;
  readonly view: unknown;
}

/** A request for a stream or a read, which any member can answer. */
export interface ViewRequest {
  readonly body: Calls["read"][0];
  /** Reads the frames that answer it. */
  readonly reader: FrameReader;
  /** The index that was shown when the request was made. */
  readonly floor: LogIndex;
}

/** The request that has brought a view. A stream has one for all its frames. */
export interface Origin {
  /** See `Departure`. */
  readonly serial: number;
  /** Only for a stream: the serial of the latest request that may have given it its grant. */
  renewal?: number;
}

/** The view and the answers that a remote store wants, and those that it has. It makes no request itself. */
export class Replica {
  /** Null before the first view, and after an `AccessError`. It never ends. */
  readonly shown = new CurrentBroadcast<Shown | null>(null);
  /** Emits after the subscribers have got a view and its answers. */
  readonly published = new Subject<void>();
  /** Emits a serial. A stream with a lower one may have a former grant, and must be replaced. */
  readonly superseded = new Subject<number>();
  /** The error of the latest `refuse`. */
  refusal: { readonly error: unknown } | null = null;
  /** The newest view, and the latest request whose grant it may have. It is not `shown` if its index was too low. */
  #newest: { readonly serial: number; readonly view?: unknown } = { serial: 0 };
  /** The stream that has brought or matched the newest view. Its frames come in order, so they have no former grant. */
  #trusted: Origin | null = null;
  /** True if the shown view may be that of a former grant. */
  #isInDoubt = false;
  readonly #codec = viewCodec<unknown>();
  /** When the view was last requested whatever its index. */
  #wholeAt: number;
  /** Saves a client that polls from encoding the same values every second. Equal requests can also be shared. */
  #cached: { readonly of: readonly unknown[]; readonly baseline: Baseline } | null = null;
  /** The latest whole views of any member, by their tags. It is replaced, because requests keep it. */
  #tagged: ReadonlyMap<string, unknown> = new Map();

  constructor(
    readonly queries: RemoteQueries,
    private readonly settings: ClockAndRandom & { readonly hasState: boolean },
  ) {
    this.#wholeAt = settings.clock.now();
  }

  /** @throws why the members have refused the client, until they send a view again. */
  get view(): unknown {
    const { value } = this.shown;
    if (value === null) throw this.refusal?.error;
    return value.view;
  }

  get isWanted(): boolean {
    return this.settings.hasState || this.queries.followed.size > 0;
  }

  /** True if everything that is wanted has a value, however old. */
  get isComplete(): boolean {
    return this.includes(0) && !this.queries.hasUnanswered;
  }

  /** True if all that is wanted is the view, and a member can confirm that by its tag. */
  get isTagged(): boolean {
    return this.queries.followed.size === 0 && [...this.#tagged.values()].includes(this.shown.value?.view);
  }

  /** True if a view is shown, and includes the action at `index`. */
  includes(index: LogIndex): boolean {
    const { value } = this.shown;
    return value !== null && value.index >= index && !this.#isInDoubt;
  }

  /** Asks for all that is wanted, and says which bytes of it are here already. */
  request(hasView = this.settings.hasState): ViewRequest {
    const { followed, list } = this.queries;
    const baseline = this.#baseline();
    const tags = [...this.#tagged.keys()];
    const has = baseline.signature.hashes.length > 0 && { has: baseline.signature };
    return {
      body: hasView && followed.size === 0 && !has ? { tags } : { tags, following: { ...list, hasView, ...has } },
      reader: new FrameReader((id) => followed.all.some((query) => query.id === id), baseline, this.#tagged),
      floor: this.shown.value?.index ?? 0,
    };
  }

  /** Asks for the view alone, and names only tags. Unlike a baseline, those cost no encoding. */
  tagRequest(): ViewRequest {
    const body = { tags: [...this.#tagged.keys()], prefersDelta: true };
    return { body, reader: new FrameReader(() => false, undefined, this.#tagged), floor: this.shown.value?.index ?? 0 };
  }

  /** Like `request`, but the member sends nothing if the state has not changed. */
  conditionalRequest(): ViewRequest {
    const request = this.request();
    const now = this.settings.clock.now();
    // The client's rights may have changed, and with them its view.
    if (this.isComplete && now < this.#wholeAt + RENEWAL_MS)
      return { ...request, body: { ...request.body, known: request.floor } };
    this.#wholeAt = now;
    return request;
  }

  /** Reuses the unchanged parts of the shown view in a whole new one, so that a reconnection changes no reference. Notes its tag. */
  sharing(received: Received | null): Received | null {
    if (received?.isWhole !== true) return received;
    const old = this.shown.value?.view;
    const view = patched(old, patchBetween(old, received.view));
    if (received.tag) this.#tagged = new Map([...this.#tagged].slice(1 - MAX_TAGGED_VIEWS)).set(received.tag, view);
    return { ...received, view, isWhole: false };
  }

  /**
   * Shows a view and its answers, unless newer ones are shown. Returns true if the member lacks a query.
   * @param floor that of the request. The member has made a linearizable read since, so a lower index means that the
   * cluster was founded anew.
   */
  show({ index, view, answers }: Received, floor: LogIndex, origin: Origin): boolean {
    const isBehind =
      (index < (this.shown.value?.index ?? 0) && index >= floor) || this.queries.wouldLeaveBehind(answers);
    if (!this.#hasNewestGrant(view, origin, isBehind) || isBehind) return false;
    this.#isInDoubt = false;
    const isMissed = this.queries.show(
      (id) => answers?.get(id),
      () => this.shown.next({ index, view }),
    );
    this.published.next();
    return isMissed;
  }

  /**
   * Ends the followed queries. After an `AccessError`, the view goes too, because its user may no longer see it.
   * @param between called when the values are gone, before any subscriber hears of it.
   */
  refuse(error: unknown, between?: () => void): void {
    this.refusal = { error };
    this.#tagged = new Map();
    if (error instanceof AccessError) this.shown.next(null);
    this.queries.followed.refuseAll(error, between);
  }

  /** Replaces a stream that has not matched the newest view. It may have the right grant, but no frame to send. */
  requireTrust(stream: Origin): void {
    if (stream !== this.#trusted) this.superseded.next(this.#newest.serial);
  }

  /**
   * A stream keeps its grant until its renewal, while a read gets a new one. A client can't see grants, and can't tell
   * whether two views differ because of them or because of an action. So an earlier request counts only if it agrees
   * with the latest one.
   */
  #hasNewestGrant(view: unknown, origin: Origin, isBehind: boolean): boolean {
    const { serial, view: newest } = this.#newest;
    if (!this.settings.hasState) return true; // a grant changes no answer of a query
    const isEarlier = origin !== this.#trusted && origin.serial < serial;
    if (isEarlier && isBehind) return false;
    const agrees = origin === this.#trusted || patchBetween(newest, view).length === 0;
    if (agrees || !isEarlier) {
      this.#newest = { serial: Math.max(serial, origin.renewal ?? origin.serial), view };
      if (origin.renewal !== undefined) this.#trusted = origin;
      else if (!agrees) this.#trusted = null;
    }
    if (agrees) return true;
    this.#isInDoubt ||= isBehind;
    if (isEarlier || isBehind) this.superseded.next(this.#newest.serial);
    return !isEarlier;
  }

  #baseline(): Baseline {
    const shown = this.shown.value;
    if (shown === null) return new Baseline([], 0);
    const of = [shown.view, ...this.queries.followed.all.map(({ answer }) => answer)];
    if (this.#cached?.of.length !== of.length || this.#cached.of.some((value, at) => value !== of[at])) {
      const values = of
        .map((value) => this.#codec.encode(value ?? null))
        .filter(({ length }) => length >= MIN_BASELINE_BYTES);
      this.#cached = { of, baseline: new Baseline(values, Math.floor(this.settings.random() * 2 ** 31)) };
    }
    return this.#cached.baseline;
  }
}
