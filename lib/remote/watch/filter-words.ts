/**
 * One pattern for each word of a filter of transitions. A member searches with them, and the dashboard marks
 * what they find. A number matches only as a whole, so that `order 7` finds neither order 17 nor every timestamp.
 */
export function patternsOf(filter: string): RegExp[] {
  return (filter.toLowerCase().match(/\S+/g) ?? []).map((word) => {
    const source = /^\d+$/.test(word) ? `(?<![\\da-z])${word}(?![\\da-z])` : spellingsOf(word).map(literal).join("|");
    return new RegExp(source, "i");
  });
}

/** A member keeps strings as JSON, and the dashboard shows them as SQL. A word must match in both. */
function spellingsOf(word: string): string[] {
  const text = word.replace(/^'(.+)'$/, "$1").replaceAll("''", "'");
  return [...new Set([word, JSON.stringify(text).slice(1, -1), text.replaceAll("'", "''")])];
}

function literal(text: string): string {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
}
