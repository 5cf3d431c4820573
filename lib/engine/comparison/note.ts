import type { LogIndex } from "../../core/entry.js";

/** The digest of the whole state at an index, on which a majority has agreed. */
export interface SharedDigest {
  readonly index: LogIndex;
  readonly digest: string;
  /** Stands for all that the digest depends on besides the state, such as the option `ignore`. */
  readonly rules: string;
}

/** What a node remembers of its checks across a restart. Storage keeps it as text, beside the commit index. */
export interface Note {
  readonly digest: SharedDigest | null;
  readonly isOutvoted: boolean;
}

const VERSION = "1";
const TEXT = new RegExp(`^${VERSION} ([01])(?: (\\d{1,16}) ([\\da-f]{16}) ([\\da-f]{16}))?$`);

/** Returns undefined if there is nothing to remember. */
export function noteText({ digest, isOutvoted }: Note): string | undefined {
  if (digest === null) return isOutvoted ? `${VERSION} 1` : undefined;
  return [VERSION, Number(isOutvoted), digest.index, digest.digest, digest.rules].join(" ");
}

/** Returns null for a missing note, and for one of a newer rxraft. The next check writes another. */
export function parseNote(text: string | undefined): Note | null {
  const [, outvoted, index, digest = "", rules = ""] = TEXT.exec(text ?? "") ?? [];
  if (outvoted === undefined) return null;
  return { isOutvoted: outvoted === "1", digest: index === undefined ? null : { index: Number(index), digest, rules } };
}
