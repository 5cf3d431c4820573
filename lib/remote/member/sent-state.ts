import { OverloadedError } from "../../base/errors.js";
import type { Signature } from "../../base/codec/delta.js";
import { unsharedBytes } from "../../base/codec/weight.js";
import type { LogIndex } from "../../core/entry.js";
import { Answers, type AnswersParts } from "./answers.js";
import { type Following, type Frame, isOnlyView, type QueryList } from "./protocol.js";
import { requireSight, type Rights, viewOf } from "./rights.js";
import type { SentView, Update } from "./views.js";

/** What one client has been sent: its view and its answers, all of one index. */
export class SentState {
  /** Null before the first frame; -1 if the next frame is due at any index. */
  index: LogIndex | null = null;
  readonly hasView: boolean;
  private view: SentView | undefined;
  /** What the view counts in `kept`. */
  private keptBytes = 0;
  /** Null while the client has followed no query. */
  private answers: Answers | null = null;
  /** What the client has from elsewhere. It counts only for the first frame. */
  private has: Signature | undefined;

  /** @throws {AccessError} if the client wants a view, and has no right to one. */
  constructor(
    private readonly parts: AnswersParts,
    private rights: Rights,
    following?: Following,
  ) {
    this.hasView = following?.hasView ?? true;
    if (this.hasView) viewOf(rights);
    else requireSight(rights);
    this.has = following?.has;
    if (following !== undefined && !isOnlyView(following)) this.follow(following, rights);
  }

  /** See `Answers.isOverdue`. */
  get isOverdue(): boolean {
    return this.answers?.isOverdue === true;
  }

  /** @param rights of the request that has brought the list. */
  follow(list: QueryList, rights: Rights): void {
    this.answers ??= new Answers(this.parts, rights.user);
    this.answers.replace(list, rights);
    if (this.answers.isOwed) this.makeDue();
  }

  /** @throws {AccessError} like the constructor. */
  renew(rights: Rights): void {
    if (this.hasView && viewOf(rights) !== this.rights.view) this.makeDue();
    this.rights = rights;
    this.answers?.checkRights(rights);
    if (this.answers?.isOwed === true) this.makeDue();
  }

  /**
   * Returns the frame that brings the client up to date. It is empty if only the index is new.
   * @throws what `Views.update` throws for the view, or an error that passes.
   */
  update(tags?: readonly string[]): Pick<Update, "frame" | "isEmpty"> & { readonly index: LogIndex } {
    const { views } = this.parts;
    const { has } = this;
    this.has = undefined;
    const shorten = (frame: Uint8Array): Uint8Array => (has === undefined ? frame : views.shorten(frame, has));
    const isFirst = this.index === null;
    const view = this.hasView ? views.update(viewOf(this.rights), this.view, undefined, tags) : null;
    const index = (this.index = views.currentIndex);
    if (view !== null) this.keep(view);
    if (view !== null && this.answers === null) return { index, frame: shorten(view.frame), isEmpty: view.isEmpty };
    const exactly = (): number => (view === null ? 0 : views.update(viewOf(this.rights)).maxBytes);
    const answers = this.answers?.update({ atMost: view?.maxBytes ?? 0, exactly }) ?? [];
    const content = {
      type: "answers",
      index,
      view: view === null || view.isEmpty ? null : shorten(view.frame),
      answers: answers.map(([id, news]) => [id, ArrayBuffer.isView(news) ? shorten(news) : news] as const),
    } as const;
    const isEmpty = !isFirst && content.view === null && answers.length === 0;
    return { index, frame: views.encodeFrame(content satisfies Frame), isEmpty };
  }

  /** See `Answers.invalidate`. */
  invalidate(): void {
    this.answers?.invalidate();
  }

  close(): void {
    this.answers?.close();
    this.parts.kept.remove(this.rights.user, this.keptBytes);
    this.keptBytes = 0;
  }

  /**
   * A view that copies the state takes memory for each stream. Only a user's share limits that, and never a single view.
   * @throws {OverloadedError}
   */
  private keep({ value, maxBytes }: SentView): void {
    const { kept, limits } = this.parts;
    const { user } = this.rights;
    const isSame = this.view !== undefined && value === this.view.value;
    this.view = { value, maxBytes };
    if (user === "" || isSame) return;
    const bytes = unsharedBytes(value);
    kept.remove(user, this.keptBytes);
    this.keptBytes = 0;
    if (kept.countOf(user) > 0 && kept.exceeded(user, bytes) === "ofUser")
      throw new OverloadedError("maxKeptBytes", limits.maxKeptBytes, "one user gets an eighth for views that copy");
    kept.add(user, (this.keptBytes = bytes));
  }

  private makeDue(): void {
    if (this.index !== null) this.index = -1;
  }
}
