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
  if (position === 0 || position < handler.length || position < parameterCountOf(handler)) return;
  const [quoted, options] = [JSON.stringify(name), `{ ${Object.keys(args[position - 1] as object).join(", ")} }`];
  const rightCall =
    kind === "query" ? `query(${quoted}, undefined, ${options})` : `dispatch([${quoted}, ...args], ${options})`;
  const allowed = `only what the ${kind} has a parameter for; ${options} holds options of the call, so write ${rightCall}`;
  throw new ConfigError([{ option: `an argument of the ${kind} ${name}`, value: "(hidden)", allowed }]);
}

function isOptions(value: unknown): boolean {
  const keys = kindOf(value) === "object" ? Object.keys(value as object) : [];
  return keys.length > 0 && keys.every((key) => OPTIONS.includes(key));
}

/** Unlike `length`, it counts parameters with a default. Infinity if the function may read any number of arguments. */
function parameterCountOf(handler: Handler): number {
  const source = Function.prototype.toString.call(handler);
  if (/\barguments\b|\[native code\]/.test(source)) return Infinity; // a bound function hides its source
  const code = source.replace(COMMENTS_AND_STRINGS, "");
  if (/^[^(]*=>/.test(code)) return 1;
  let [depth, parameters] = [0, ""];
  for (const character of code.slice(code.indexOf("("))) {
    if (character === "/") return Infinity; // a regular expression may have any brackets
    if ("([{".includes(character)) depth += 1;
    else if (")]}".includes(character)) depth -= 1;
    else if (depth === 1) parameters += character;
    if (depth === 0) break;
  }
  return parameters.includes("...") ? Infinity : parameters.replace(/,\s*$/, "").split(",").length;
}
