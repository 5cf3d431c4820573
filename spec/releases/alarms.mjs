// The application of the fixtures of format 7, whose first version has a bug in its timers. Never change what it does.
import { openReplicated } from "rxraft";

function corrected(rung, [type, name], { at, whenGone, now }) {
  if (type === "plan") at(name, now, ["ring", name]);
  if (type === "will") whenGone(name, ["ring", name]);
  if (type === "ring" && name.startsWith("refused")) throw new Error("refused on purpose");
  return type === "ring" ? [...rung, name] : rung;
}

/** Each name meets another kind of exception. */
function buggy(rung, [type, name], context) {
  if (type === "ring" && name.startsWith("missing")) return rung.missing.field;
  if (type === "ring" && name.startsWith("date")) return [new Date(NaN).toISOString()];
  if (type === "ring" && name.startsWith("map")) return [new Map([[name, () => name]])];
  return corrected(rung, [type, name], context);
}

export function openAlarms(node, { isCorrected = false } = {}) {
  const migrations = { 1: { before: buggy, up: (rung) => rung, timers: (action) => action } };
  const program = isCorrected ? { reducer: corrected, version: 1, migrations } : { reducer: buggy };
  return openReplicated({ node, initial: [], context: true, ...program });
}
