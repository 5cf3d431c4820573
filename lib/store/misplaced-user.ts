import { READ_OPTIONS } from "../base/call.js";
import type { Warn } from "../base/warning.js";
import { DISPATCH_OPTIONS } from "./interface.js";

type Handler = (...args: never[]) => unknown;

const OPTIONS: readonly string[] = ["user", ...READ_OPTIONS, ...DISPATCH_OPTIONS];
/** The beginning of a function whose parameters have no default, no rest and no comment. */
const PLAIN_PARAMETERS = /^[\w$\s]*(=>|\([\w$\s,:{}[\]]*\))/;

/** Warns of a `{ user }` that was passed as an argument, and that nothing reads. Warns once for each function. */
export class MisplacedUserWarnings {
  private readonly checked = new Set<string>();

  constructor(
    private readonly kind: "query" | "transaction",
    private readonly handlers: Readonly<Record<string, Handler>>,
    private readonly warn: Warn,
  ) {}

  /** @param position that of the argument among the function's parameters, where the context has 0. */
  check(name: unknown, argument: unknown, position: number, options: unknown): void {
    if (!hasUser(argument) || hasUser(options) || typeof name !== "string" || this.checked.has(name)) return;
    const handler = Object.hasOwn(this.handlers, name) ? this.handlers[name] : undefined;
    if (handler === undefined || position < handler.length) return;
    if (!Object.keys(argument).every((key) => OPTIONS.includes(key))) return;
    this.checked.add(name);
    if (mayReadMore(handler)) return;
    const quoted = JSON.stringify(name);
    const rightCall =
      this.kind === "query"
        ? `query(${quoted}, undefined, { user }), and likewise with follow`
        : `dispatch([${quoted}, ...args], { user })`;
    this.warn(
      "RXRAFT_USER_IGNORED",
      `the ${this.kind} ${name} got { user } as an argument, but has no parameter for it. The call acts as the member; to act for the user, write ${rightCall}`,
    );
  }
}

function hasUser(value: unknown): value is object {
  return typeof value === "object" && value !== null && "user" in value;
}

/** `length` counts neither a parameter with a default nor a rest parameter. A bound function hides its source. */
function mayReadMore(handler: Handler): boolean {
  const source = Function.prototype.toString.call(handler);
  return !PLAIN_PARAMETERS.test(source) || /\barguments\b|\[native code\]/.test(source);
}
