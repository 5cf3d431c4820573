/** Recognises statements by a parsing expression grammar. */
import type { Lexeme } from "./lexemes.js";

/** Returns the position after its match, or `NO_MATCH`. */
export type Rule = (lexemes: readonly Lexeme[], at: number) => number;

export const NO_MATCH = -1;

/** Keeps a deeply nested statement from overflowing the stack. */
const MAX_DEPTH = 400;

/**
 * Returns the rule `start`. In the text of a rule, spaces separate the symbols:
 * - `a | b` takes the first that matches, `[ a ]` is optional, `{ a }` repeats, and `< a >` only groups;
 * - a word in small letters is a rule, and `rule...` is a list of it with commas;
 * - anything else stands for itself.
 */
export function compileGrammar(sources: Readonly<Record<string, string | Rule>>, start: string): Rule {
  const rules = new Map<string, Rule>();
  let depth = 0;
  const ruleNamed =
    (name: string): Rule =>
    (lexemes, at) => {
      depth += 1;
      const end = depth > MAX_DEPTH ? NO_MATCH : (rules.get(name) as Rule)(lexemes, at);
      depth -= 1;
      return end;
    };
  for (const [name, source] of Object.entries(sources))
    rules.set(name, typeof source === "string" ? choiceOf(source.trim().split(/\s+/), ruleNamed) : source);
  return ruleNamed(start);
}

export function oneLexeme(isWanted: (lexeme: Lexeme) => boolean): Rule {
  return (lexemes, at) => (at < lexemes.length && isWanted(lexemes[at] as Lexeme) ? at + 1 : NO_MATCH);
}

/** Takes the symbols up to the closing bracket from the list. */
function choiceOf(symbols: string[], ruleNamed: (name: string) => Rule): Rule {
  const sequences: Rule[][] = [[]];
  for (let symbol = symbols.shift(); symbol !== undefined && !"]}>".includes(symbol); symbol = symbols.shift())
    if (symbol === "|") sequences.push([]);
    else sequences.at(-1)?.push(partOf(symbol, symbols, ruleNamed));
  return (lexemes, at) => {
    for (const sequence of sequences) {
      let end = at;
      for (const part of sequence) if (end !== NO_MATCH) end = part(lexemes, end);
      if (end !== NO_MATCH) return end;
    }
    return NO_MATCH;
  };
}

function partOf(symbol: string, rest: string[], ruleNamed: (name: string) => Rule): Rule {
  if (symbol === "<") return choiceOf(rest, ruleNamed);
  if (symbol === "[" || symbol === "{") return repeated(choiceOf(rest, ruleNamed), symbol === "[" ? 1 : Infinity);
  if (symbol.endsWith("...")) return choiceOf([symbol.slice(0, -3), "{", ",", symbol.slice(0, -3), "}"], ruleNamed);
  return /^[a-z]/.test(symbol) ? ruleNamed(symbol) : oneLexeme(({ word }) => word === symbol);
}

function repeated(rule: Rule, maxTimes: number): Rule {
  return (lexemes, at) => {
    let end = at;
    for (let times = 0; times < maxTimes; times += 1) {
      const next = rule(lexemes, end);
      if (next === NO_MATCH) break;
      end = next;
    }
    return end;
  };
}
