/** Cuts a state, or the answer of a query, into pages of a bounded size. */
import { parsePattern, pathText } from "../../../base/codec/path.js";
import { type Key, nameOf } from "../../../base/codec/rows.js";
import { Table } from "../../../store/table/table.js";
import type { PageEntry, ValuePage } from "../../../remote/watch/inspection.js";
import { badParameter, HttpProblem } from "../exchange.js";
import { containerOf, CUT, cut, excerptOf, leafOf, textLengthOf } from "./excerpt.js";

/** A page ends with the item that brings it above this many characters. */
export const PAGE_CHARACTERS = 256 << 10;
/** A child with more characters of JSON has only an excerpt. */
const CHILD_CHARACTERS = 4_096;
const EXCERPT_CHARACTERS = 200;
const TEXT_CHARACTERS = 32 << 10;
const STATE = pathText([]);

export interface Selection {
  /** The first word of every path. */
  readonly root: string;
  readonly keys: readonly string[];
  readonly offset: number;
  readonly limit: number;
}

/** @throws {HttpProblem} 400 */
export function keysOf(path: string, root: string): readonly string[] {
  if (path === root) return [];
  const keys = path.startsWith(root) ? parsePattern(STATE + path.slice(root.length)) : null;
  if (keys?.every((key) => key !== null) === true) return keys;
  throw badParameter(`the path is ${JSON.stringify(path)}; write it like ${root}.users.0 or ${root}["a key"]`);
}

/** @throws {HttpProblem} 404 */
export function pageOf(whole: unknown, { root, keys, offset, limit }: Selection): ValuePage {
  const textOf = (path: readonly string[]): string => root + pathText(path).slice(STATE.length);
  const value = keys.reduce((parent, key, depth) => {
    const found = childOf(parent, key);
    if (found !== null) return found.child;
    throw new HttpProblem(404, "no_such_path", `${textOf(keys.slice(0, depth))} has no ${JSON.stringify(key)}`);
  }, whole);
  const path = textOf(keys);
  const container = containerOf(value);
  if (container === null) {
    const size = textLengthOf(value);
    const end = offset + TEXT_CHARACTERS;
    const leaf = leafOf(value, offset, TEXT_CHARACTERS);
    return size === null
      ? { path, value: leaf, next: null }
      : { path, size, value: leaf, next: end < size ? end : null };
  }
  const { size, children } = container;
  const entries: PageEntry[] = [];
  let [position, characters] = [0, 0];
  for (const [key, child] of children) {
    if (position++ < offset) continue;
    const childPath = textOf([...keys, cut(key, CHILD_CHARACTERS)]);
    const json = excerptOf(child, CHILD_CHARACTERS);
    const isCut = json.endsWith(CUT);
    const text = isCut ? cut(json, EXCERPT_CHARACTERS) : json;
    entries.push(isCut ? { path: childPath, excerpt: text } : { path: childPath, value: JSON.parse(text) });
    characters += childPath.length + text.length;
    if (entries.length === limit || characters > PAGE_CHARACTERS) break;
  }
  return { path, size, entries, next: position < size ? position : null };
}

function childOf(parent: unknown, name: string): { readonly child: unknown } | null {
  if (parent instanceof Table) {
    const row = likelyKeysOf(name).reduce<unknown>(
      (found, key) => (found === undefined ? (parent as Table<unknown>).get(key) : found),
      undefined,
    );
    if (row !== undefined) return { child: row };
    if (!name.includes("/")) return null;
  }
  for (const [key, child] of containerOf(parent)?.children ?? []) if (key === name) return { child };
  return null;
}

/** The keys that a name in a path usually stands for. They spare the walk through a large table. */
function likelyKeysOf(name: string): Key[] {
  const typed = (text: string): string | number =>
    Number.isFinite(Number(text)) && nameOf(Number(text)) === text ? Number(text) : text;
  const parts = name.split("/");
  return [typed(name), name, parts.map(typed), parts, ...(name === "" ? [[]] : [])];
}
