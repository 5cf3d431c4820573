import { editDistance } from "../base/check.js";
import type { EventType } from "../core/events.js";
import { EVENT_TYPES } from "./text.js";

/** Two typos would turn `LeaderChanged` into `LeaseChanged`. */
const MAX_TYPOS = 1;
const MAX_SUGGESTIONS = 5;
/** Lets "elected" match "election". */
const STEM_LETTERS = 4;

/**
 * The kinds of event that a user may mean by an unknown name. Most such names are guesses, so shared words count. By its
 * letters, `LeaderElected` is nearest to `VoteRejected`.
 */
export function similarTypes(name: string): EventType[] {
  const given = name.slice(0, 64).toLowerCase();
  const misspelt = bestBy((type) => MAX_TYPOS + 1 - editDistance(given, type.toLowerCase()));
  return misspelt.length > 0 ? misspelt : bestBy((type) => wordScore(given, type));
}

/** The kinds with the highest score, if that is positive. */
function bestBy(scoreOf: (type: EventType) => number): EventType[] {
  const best = Math.max(1, ...EVENT_TYPES.map(scoreOf));
  return EVENT_TYPES.filter((type) => scoreOf(type) === best).slice(0, MAX_SUGGESTIONS);
}

/** Counts the letters of the shared words. The first word of a name is usually its subject, and counts twice. */
function wordScore(given: string, type: EventType): number {
  let score = 0;
  for (const capitalized of type.match(/[A-Z][a-z]{2,}/g) ?? []) {
    const word = capitalized.toLowerCase();
    const shared = [word, word.slice(0, STEM_LETTERS)].find((part) => given.includes(part)) ?? "";
    score += shared.length * (given.startsWith(shared) ? 2 : 1);
  }
  return score;
}
