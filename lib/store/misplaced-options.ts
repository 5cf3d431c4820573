/**
 * Refuses an object of options that was passed as an argument, and that nothing reads. The call would otherwise run
 * without its user or its idempotency key.
 *
 * The source of a function shows whether it has a parameter for the object. But an optional filter is such a parameter.
 * So if the call has no options, the function must also read the options that matter. Its source may show that it does,
 * even if this run takes another branch. Otherwise a run must show it, because the function may leave that to another.
 */
import { READ_OPTIONS } from "../base/call.js";
import { isEqual } from "../base/codec/patch.js";
import { kindOf } from "../base/codec/plain-data.js";
import { ConfigError } from "../base/errors.js";
import { DISPATCH_OPTIONS } from "./interface.js";

type Handler = (...args: never[]) => unknown;

/** A query or a transaction. */
export interface Callee {
  readonly kind: "query" | "transaction";
  readonly name: string;
  readonly handler: Handler;
}

const OPTIONS: readonly string[] = ["user", "token", ...READ_OPTIONS, ...DISPATCH_OPTIONS];
/** These say who calls, or prevent a repeat. */
const VITAL_OPTIONS: readonly string[] = ["user", "token", "key", "lock"];
const COMMENTS_AND_STRINGS = /\/\*.*?\*\/|\/\/[^\n]*|(["'`])(?:\\.|(?!\1)[^\\])*\1/gs;

/** The options that each function is known to read, as "position.name". */
const KNOWN_READS = new WeakMap<Handler, Set<string>>();

/** Its message quotes no data, so a client gets it. */
export class MisplacedOptionsError extends ConfigError {}

/**
 * Refuses the options if the function has no parameter for them.
 * @param args what the function gets after its context.
 * @throws {MisplacedOptionsError}
 */
export function refuseMisplacedOptions(callee: Callee, args: readonly unknown[]): void {
  const position = args.findLastIndex(isOptions) + 1;
  if (position === 0 || position < callee.handler.length) return;
  const keys = Object.keys(args[position - 1] as object);
  const parameters = parametersOf(callee.handler);
  if (parameters !== null && !mayRead(parameters[position], keys))
    throw refusalOf(callee, keys, `only what the ${callee.kind} has a parameter for`);
}

/** True if the last argument looks like the options of a call. */
export function endsWithOptions(args: readonly unknown[]): boolean {
  return isOptions(args.at(-1));
}

/**
 * Runs a call that has no options, and refuses its result if it has ignored those in its last argument.
 * @param run calls the function with these arguments. It must have no effect if this function throws.
 * @throws {MisplacedOptionsError} or what `run` throws.
 */
export function requiringOptionsRead<T>(
  callee: Callee,
  args: readonly unknown[],
  run: (args: readonly unknown[]) => T,
): T {
  const last = args.at(-1);
  if (!isOptions(last)) return run(args);
  const { handler, kind } = callee;
  const known = KNOWN_READS.get(handler) ?? new Set<string>();
  KNOWN_READS.set(handler, known);
  const keys = Object.keys(last as object);
  const noteRead = (key: string): void => void known.add(`${args.length}.${key}`);
  const unread = (): string[] =>
    keys.filter((key) => VITAL_OPTIONS.includes(key) && !known.has(`${args.length}.${key}`));
  for (const key of unread()) if (showsRead(handler, args.length, key)) noteRead(key);
  if (unread().length === 0) return run(args);
  const result = run(args.with(-1, watched(last as object, noteRead)));
  if (unread().length === 0) return result;
  if (isEqual(result, last, 0)) return last as T; // the caller gets all of it back, and nothing else
  const advice = "; if it is an argument, pass {} as the options";
  throw refusalOf(callee, keys, `only what the ${kind} reads`, advice);
}

function refusalOf({ kind, name }: Callee, keys: readonly string[], rule: string, advice = ""): ConfigError {
  const [quoted, options] = [JSON.stringify(name), `{ ${keys.join(", ")} }`];
  const rightCall =
    kind === "query" ? `query(${quoted}, undefined, ${options})` : `dispatch([${quoted}, ...args], ${options})`;
  const allowed = `${rule}; ${options} holds options of the call, so write ${rightCall}${advice}`;
  return new MisplacedOptionsError([{ option: `an argument of the ${kind} ${name}`, value: "(hidden)", allowed }]);
}

/** A copy such as `{ ...defaults, ...filter }` doesn't count as a read. `JSON.stringify` does, because it keeps all. */
function watched(argument: object, onRead: (key: string) => void): object {
  let isListed = false;
  return new Proxy(argument, {
    ownKeys(target) {
      isListed = true;
      return Reflect.ownKeys(target);
    },
    get(target, key) {
      if (key === "toJSON") Object.keys(target).forEach(onRead);
      else if (!isListed && typeof key === "string" && Object.hasOwn(target, key)) onRead(key);
      return Reflect.get(target, key) as unknown;
    },
  });
}

/** True if the source has `{ key }` as that parameter, `parameter.key`, or `{ key } = parameter`. */
function showsRead(handler: Handler, position: number, key: string): boolean {
  const parameter = parametersOf(handler)?.[position] ?? "";
  const pattern = String.raw`\{(?:[^{}]*,)?\s*${key}\s*[,:=}]`;
  if (parameter.startsWith("{")) return new RegExp(`^${pattern}`).test(parameter);
  const name = /^[\w$]+/.exec(parameter)?.[0].replaceAll("$", "\\$");
  if (name === undefined) return false;
  const variable = String.raw`(?<![\w$]|[^.]\.)${name}(?![\w$])`;
  const read = new RegExp(String.raw`${variable}\??\.${key}\b|(?=${pattern})\{[^{}]*\}\s*=[^;\n]*${variable}`);
  return read.test(Function.prototype.toString.call(handler));
}

function isOptions(value: unknown): boolean {
  const keys = kindOf(value) === "object" ? Object.keys(value as object) : [];
  return keys.length > 0 && keys.every((key) => OPTIONS.includes(key));
}

/**
 * False if there is no parameter, or it destructures only other keys, as `{ limit = 20 } = {}` does. A rest, a computed
 * key and a quoted key may be any key.
 */
function mayRead(parameter: string | undefined, keys: readonly string[]): boolean {
  if (parameter === undefined) return false;
  return (
    !parameter.startsWith("{") || /\.\.\.|[{,]\s*(\[|"")/.test(parameter) || keys.some((key) => parameter.includes(key))
  );
}

/** The source of each parameter; null if the function may read any argument. `length` omits those with a default. */
function parametersOf(handler: Handler): string[] | null {
  const source = Function.prototype.toString.call(handler);
  if (/\barguments\b|\[native code\]/.test(source)) return null; // a bound function hides its source
  const code = source.replace(COMMENTS_AND_STRINGS, (match) => (match.startsWith("/") ? "" : '""'));
  if (/^[^(]*=>/.test(code)) return ["context"];
  let [depth, list] = [1, ""];
  for (const character of code.slice(code.indexOf("(") + 1)) {
    if (character === "/") return null; // a regular expression may have any brackets
    if ("([{".includes(character)) depth += 1;
    else if (")]}".includes(character)) depth -= 1;
    if (depth === 0) break;
    list += character === "," && depth === 1 ? "\0" : character;
  }
  const parameters = list.split("\0").flatMap((parameter) => parameter.trim() || []);
  return parameters.at(-1)?.startsWith("...") === true ? null : parameters;
}
