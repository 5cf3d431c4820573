/** The `statements` of a transition. */
import type { Transition } from "../../store/transitions.js";
import { wordsOf } from "../text/syntax.js";
import type { Effect, Write } from "./effects.js";

/** Leaves out the writes to rxraft's table of timers, and what a savepoint has undone. */
export function statementsOf({ texts, writes }: Effect): NonNullable<Transition["statements"]> {
  const own = writes.filter(([position]) => position >= 0);
  return (texts.some((text) => /rollback/i.test(text)) ? withoutUndone(own, texts) : own).map(
    ([position, logged, outcome]) => {
      const values = logged.map(copyOf);
      const text = texts[position] as string;
      return typeof outcome === "string" ? { text, values, error: outcome } : { text, values, changes: outcome };
    },
  );
}

/** Drops all between a `SAVEPOINT` and its `ROLLBACK TO`. The log has these two and `RELEASE` only if they have worked. */
function withoutUndone(writes: readonly Write[], texts: readonly string[]): Write[] {
  const steps = texts.map(savepointStepOf);
  const kept: Write[] = [];
  const open: { readonly name: string; readonly keptLength: number }[] = [];
  for (const write of writes) {
    const step = steps[write[0]];
    if (step?.verb === "SAVEPOINT") open.push({ name: step.name, keptLength: kept.length + 1 });
    else if (step !== undefined) {
      const at = open.findLastIndex(({ name }) => name === step.name);
      if (step.verb === "ROLLBACK") kept.length = open[at]?.keptLength ?? kept.length;
      open.splice(step.verb === "ROLLBACK" ? at + 1 : at); // a rollback leaves its savepoint open
    }
    kept.push(write);
  }
  return kept;
}

/** Undefined for any other statement. Names that SQLite takes for equal get the same `name`. */
function savepointStepOf(text: string): { readonly verb: string; readonly name: string } | undefined {
  const [verb = ""] = wordsOf(text);
  if (!["SAVEPOINT", "RELEASE", "ROLLBACK"].includes(verb)) return undefined;
  // SQLite ignores the case of ASCII letters only, so `wordsOf` must not see the others.
  const escaped = text.replace(/(?![a-z])\p{Lowercase}/gu, (letter) => `$${letter.codePointAt(0)}$`);
  const words = [...wordsOf(escaped)].filter((word) => word !== ";");
  // A doubled quote splits a name into several words.
  const parts = words.filter((word) => /^["'`[]/.test(word));
  if (parts.length === 0) return { verb, name: words.at(-1) as string };
  return { verb, name: parts.map((part) => part.slice(1, -1)).join(parts[0]?.[0]) };
}

/** A subscriber may change its values, for example to hide a password, but a rollback needs the logged ones again. */
function copyOf(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (ArrayBuffer.isView(value)) return Uint8Array.prototype.slice.call(value);
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, copyOf(each)]));
}
