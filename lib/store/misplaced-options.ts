import { READ_OPTIONS } from "../base/call.js";
import { kindOf } from "../base/codec/plain-data.js";
import { ConfigError } from "../base/errors.js";
import { DISPATCH_OPTIONS } from "./interface.js";

type Handler = (...args: never[]) => unknown;

const OPTIONS: readonly string[] = ["user", "token", ...READ_OPTIONS, ...DISPATCH_OPTIONS];
const COMMENTS_AND_STRINGS = /\/\*.*?\*\/|\/\/[^\n]*|(["'`])(?:\\.|(?!\1)[^\\])*\1/gs;

/**
 * Refuses an object of options that was passed as an argument, and that nothing would read. The call would otherwise
 * run without its user or its idempotency key.
 * @param args what `handler` gets after its context.
 * @throws {ConfigError}
 */
export function refuseMisplacedOptions(
  kind: "query" | "transaction",
  name: string,
  handler: Handler,
  args: readonly unknown[],
): void {
  const position = args.findLastIndex(isOptions) + 1;
  if (position === 0 || position < handler.length) return;
  const keys = Object.keys(args[position - 1] as object);
  const parameters = parametersOf(handler);
  if (parameters === null || mayRead(parameters[position], keys)) return;
  const [quoted, options] = [JSON.stringify(name), `{ ${keys.join(", ")} }`];
  const rightCall =
    kind === "query" ? `query(${quoted}, undefined, ${options})` : `dispatch([${quoted}, ...args], ${options})`;
  const allowed = `only what the ${kind} has a parameter for; ${options} holds options of the call, so write ${rightCall}`;
  throw new ConfigError([{ option: `an argument of the ${kind} ${name}`, value: "(hidden)", allowed }]);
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
