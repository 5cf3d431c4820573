/** The patches that members make. They are smaller and cheaper than a page's, by code that would enlarge its bundle. */
import { gapsBetween } from "./gaps.js";
import {
  compareItems,
  compareWhole,
  type Comparison,
  isSameList,
  type Patch,
  patchBetween,
  type Path,
} from "./patch.js";

/** The changes within frozen parts, by the new part and then by the old one. Views of many clients may share a part. */
export type KnownChanges = Map<unknown, Map<unknown, { readonly path: Path; readonly changes: Patch }>>;

/** A view holds the parts of the state near its top. */
const MAX_KNOWN_DEPTH = 3;

/** Like `patchBetween`, but it finds the items of a list that has shifted even if they are copies. */
export function memberPatchBetween(before: unknown, after: unknown, known?: KnownChanges): Patch {
  return patchBetween(before, after, known === undefined ? compareGaps : remembering(known));
}

function compareGaps(before: object, after: object, path: Path, comparison: Comparison): void {
  if (!Array.isArray(before) || !Array.isArray(after)) return compareWhole(before, after, path, comparison);
  for (const gap of gapsBetween(before, after, path.length + 1)) compareItems(before, after, gap, path, comparison);
}

function remembering(known: KnownChanges): Comparison["compareContainers"] {
  return (before, after, path, comparison) => {
    const { changes } = comparison;
    const earlier = known.get(after)?.get(before);
    if (earlier !== undefined && isSameList(earlier.path, path)) {
      for (const change of earlier.changes) changes.push(change);
      return;
    }
    const first = changes.length;
    compareGaps(before, after, path, comparison);
    if (path.length > MAX_KNOWN_DEPTH || !Object.isFrozen(after)) return;
    const found = { path, changes: changes.slice(first) };
    known.set(after, (known.get(after) ?? new Map<unknown, typeof found>()).set(before, found));
  };
}
