/**
 * Refuses an object of options that was passed as an argument, and that nothing reads. The call would otherwise run
 * without its user or its idempotency key.
 *
 * The source of a function shows whether it has a parameter for the object. But an optional filter is such a parameter.
 * So if the call has no options, the function must also read the options that matter. Its source may show that it does,
 * even if this run takes another branch. Otherwise the run must show it, because a helper may do the reading.
 */
import { READ_OPTIONS } from "../base/call.js";
import { isEqual } from "../base/codec/patch.js";
import { kindOf } from "../base/codec/plain-data.js";
import { ConfigError } from "../base/errors.js";
import { type Handler, ParameterSource } from "./function-source.js";
import { DISPATCH_OPTIONS } from "./interface.js";

/** A query or a transaction. */
export interface Callee {
  readonly kind: "query" | "transaction";
  readonly name: string;
  readonly handler: Handler;
}

const OPTIONS: readonly string[] = ["user", "token", ...READ_OPTIONS, ...DISPATCH_OPTIONS];
/** These say who calls, or prevent a repeat. */
const VITAL_OPTIONS: readonly string[] = ["user", "token", "key", "lock"];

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
  if (!new ParameterSource(callee.handler, position).mayRead(keys))
    throw refusalOf(callee, keys, "has no parameter for it");
}

/** True if the last argument looks like the options of a call. */
export function endsWithOptions(args: readonly unknown[]): boolean {
  return isOptions(args.at(-1));
}

/** Runs the calls of one member that have no options, and refuses those that ignore the options in their last argument. */
export class OptionReads {
  /** The options that each function is known to read, as "position option function". */
  private readonly known = new Set<string>();

  /**
   * @param run calls the function with these arguments. The caller must undo its effects if this method throws.
   * @param hasWritten says afterwards whether it has had any.
   * @throws {MisplacedOptionsError} or what `run` throws.
   */
  require<T>(
    callee: Callee,
    args: readonly unknown[],
    run: (args: readonly unknown[]) => T,
    hasWritten?: () => boolean,
  ): T {
    const last = args.at(-1);
    if (!isOptions(last)) return run(args);
    const keys = Object.keys(last as object);
    const idOf = (key: string): string => `${args.length} ${key} ${callee.name}`;
    const unread = (): string[] => keys.filter((key) => VITAL_OPTIONS.includes(key) && !this.known.has(idOf(key)));
    if (unread().length === 0) return run(args);
    const source = new ParameterSource(callee.handler, args.length);
    for (const key of unread()) if (source.reads(key)) this.known.add(idOf(key));
    if (unread().length === 0) return run(args);

    const watch = new ArgumentWatch(last as object, source.isCopied);
    const result = run(args.with(-1, watch.proxy));
    const { isTouched } = watch;
    for (const key of watch.readKeys) this.known.add(idOf(key));
    if (unread().length === 0) return result;
    if (isEqual(result, last, 0)) return last as T; // the caller gets all of it back, and nothing else
    // A helper that reads the field may have had no rows to look at.
    if (!isTouched && source.isPassedOn && isEmpty(result) && hasWritten?.() !== true) return result;
    throw refusalOf(callee, keys, "doesn't read it", true);
  }
}

/** Notes which fields of an argument a function reads. */
class ArgumentWatch {
  readonly proxy: object;
  readonly readKeys = new Set<string>();
  isTouched = false;
  private isListed = false;

  /** @param isCopied see `ParameterSource.isCopied`. */
  constructor(argument: object, isCopied: boolean) {
    let usesAll = !isCopied;
    this.proxy = new Proxy(argument, {
      ownKeys: (target) => {
        this.isListed = this.isTouched = true;
        return Reflect.ownKeys(target);
      },
      get: (target, key) => {
        this.isTouched = true;
        usesAll ||= key === "toJSON";
        // A function that takes all fields as they come, as `JSON.stringify` does, can't be meant to get a token.
        const isUsed = !this.isListed || (usesAll && key !== "token");
        if (isUsed && typeof key === "string" && Object.hasOwn(target, key)) this.readKeys.add(key);
        return Reflect.get(target, key) as unknown;
      },
    });
  }
}

/** True for a result such as `[]`, `null` or `{ total: 0, rows: [] }`. */
function isEmpty(value: unknown): boolean {
  if (kindOf(value) === "object") return Object.values(value as object).every(isEmpty);
  return Array.isArray(value) ? value.length === 0 : !value;
}

function isOptions(value: unknown): boolean {
  const keys = kindOf(value) === "object" ? Object.keys(value as object) : [];
  return keys.length > 0 && keys.every((key) => OPTIONS.includes(key));
}

function refusalOf(
  { kind, name }: Callee,
  keys: readonly string[],
  reason: string,
  mayBeArgument = false,
): ConfigError {
  const [quoted, options] = [JSON.stringify(name), `{ ${keys.join(", ")} }`];
  const callWith = (argument: string, given: string): string =>
    kind === "query" ? `query(${quoted}, ${argument}, ${given})` : `dispatch([${quoted}, ...args], ${given})`;
  const advice = `write ${callWith("undefined", options)}`;
  const otherwise = mayBeArgument ? `. If it is an argument, pass {} as the options: ${callWith(options, "{}")}` : "";
  const error = new MisplacedOptionsError([
    { option: `an argument of the ${kind} ${name}`, value: "(hidden)", allowed: `no options of the call; ${advice}` },
  ]);
  error.message = `${options} holds options of the call, but stands among the arguments of the ${kind} ${name}, which ${reason}; ${advice}${otherwise}`;
  return error;
}
