import { parsePattern } from "../../base/codec/path.js";
import type { Verdict } from "./messages.js";

/**
 * True if a difference may be none by this member's rules, which the leader lacks until the end of a rollout: the leader
 * has compared the bytes of the timers, or doesn't ignore a path of this member's list. It must not stop the member.
 */
export function mayBeHarmless({ comparison: { difference }, isByValue }: Verdict, ignore: readonly string[]): boolean {
  if (difference === null) return false;
  if (difference.path === "timers") return isByValue !== true;
  const keys = parsePattern(difference.path) ?? [];
  return ignore.some((path) =>
    parsePattern(path)?.every((key, at) => at < keys.length && (key ?? keys[at]) === keys[at]),
  );
}
