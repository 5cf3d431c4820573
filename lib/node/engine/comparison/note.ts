import type { LogIndex } from "../../../core/entry.js";

/** The digest of the whole state at an index, on which a majority has agreed. */
export interface SharedDigest {
  readonly index: LogIndex;
  readonly digest: string;
  /** Stands for all that the digest depends on besides the state, such as the option `ignore`. */
  readonly rules: string;
  /** False once a replay that misses it has been served. Such a replay is not refused later, and only warns. */
  readonly isBinding: boolean;
}

/** The digest of this member's state. It can be stored, and compared with a stored one of either hash of the timers. */
export interface OwnDigest extends SharedDigest {
  readonly byRules: Readonly<Record<string, string>>;
}

/** What a node remembers of its checks across a restart. Storage keeps it as text, beside the commit index. */
export interface Note {
  readonly digest: SharedDigest | null;
  readonly isOutvoted: boolean;
  /** True if this member has joined a running cluster, and no check has confirmed the state that its replay gave. */
  readonly isNew: boolean;
  /** Members have differed, so a replay of the entries through this one may differ again; 0 if they never have. */
  readonly differedThrough: LogIndex;
}

export const NO_NOTE: Note = Object.freeze({ digest: null, isOutvoted: false, isNew: false, differedThrough: 0 });

/**
 * Version 2 has `isNew` and `differedThrough` in front. A note that needs neither keeps version 1, which 0.2.0 reads.
 *
 * Leading zeros of the index stand for `isBinding`: two for true, and fewer for false.
 */
const TEXT = /^(?:1|2 ([01]) (\d{1,16})) ([01])(?: (0{0,2})(\d{1,16}) ([\da-f]{16}) ([\da-f]{16}))?$/;

/** Returns undefined if there is nothing to remember. */
export function noteText({ digest, isOutvoted, isNew, differedThrough }: Note): string | undefined {
  const head = isNew || differedThrough > 0 ? [2, Number(isNew), differedThrough] : [1];
  if (digest === null && !isOutvoted && head.length === 1) return undefined;
  const mark = digest?.isBinding === true ? "00" : "0";
  const tail = digest === null ? [] : [`${mark}${digest.index}`, digest.digest, digest.rules];
  return [...head, Number(isOutvoted), ...tail].join(" ");
}

/** Returns null for a missing note, and for one of a newer rxraft. The next check writes another. */
export function parseNote(text: string | undefined): Note | null {
  const [, isNew, differedThrough = "0", outvoted, mark, index, digest = "", rules = ""] = TEXT.exec(text ?? "") ?? [];
  if (outvoted === undefined) return null;
  return {
    digest: index === undefined ? null : { index: Number(index), digest, rules, isBinding: mark === "00" },
    isOutvoted: outvoted === "1",
    isNew: isNew === "1",
    differedThrough: Number(differedThrough),
  };
}
