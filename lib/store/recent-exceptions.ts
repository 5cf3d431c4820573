import { releaseFrames } from "../base/error-frames.js";
import { messageOf, textOf } from "../base/errors.js";
import type { LogIndex } from "../core/entry.js";

const MAX_EXCEPTIONS = 1_000;
/** A message may quote a client's action, which may have a megabyte. */
const MAX_CHARACTERS = 4 << 20;

/** The latest exceptions of a reducer, by the index of their action. A retry may still ask for one. */
export class RecentExceptions {
  /** The oldest first. */
  private readonly kept = new Map<LogIndex, { readonly error: unknown; readonly characters: number }>();
  private characters = 0;

  has(index: LogIndex): boolean {
    return this.kept.has(index);
  }

  get(index: LogIndex): unknown {
    return this.kept.get(index)?.error;
  }

  set(index: LogIndex, error: unknown): void {
    const characters = textOf(messageOf(error)).length; // an application may give `message` any value
    this.characters += characters - (this.kept.get(index)?.characters ?? 0);
    this.kept.set(index, { error, characters });
    releaseFrames(error);
  }

  /** Drops the oldest beyond the limits. Call it before a batch, so that each of its actions finds its exception. */
  trim(): void {
    if (this.kept.size === 0) return;
    for (const [index, { characters }] of this.kept) {
      if (this.kept.size <= MAX_EXCEPTIONS && this.characters <= MAX_CHARACTERS) return;
      this.kept.delete(index);
      this.characters -= characters;
    }
  }
}
