/** What the source of an application's function shows of one of its parameters. */

export type Handler = (...args: never[]) => unknown;

const COMMENTS_AND_STRINGS = /\/\*.*?\*\/|\/\/[^\n]*|(["'`])(?:\\.|(?!\1)[^\\])*\1/gs;

export class ParameterSource {
  /** As it is written; undefined if the function lacks it, and null if the function may read any argument. */
  private readonly declaration: string | null | undefined;
  /** The code after the parameters. */
  private readonly body: string;
  /** A pattern for its name; null if it has none. */
  private readonly name: string | null;

  /** @param position counted from 0. */
  constructor(handler: Handler, position: number) {
    const source = Function.prototype.toString.call(handler);
    const { parameters, body } = partsOf(source);
    this.declaration = parameters === null ? null : parameters[position];
    this.body = body;
    this.name = patternOfName(/^[\w$]+/.exec(this.declaration ?? "")?.[0]);
  }

  /**
   * False if there is no such parameter, or it destructures only other keys, as `{ limit = 20 } = {}` does. A rest, a
   * computed key and a quoted key may be any key.
   */
  mayRead(keys: readonly string[]): boolean {
    const { declaration } = this;
    if (declaration === undefined) return false;
    if (declaration?.startsWith("{") !== true) return true;
    return /\.\.\.|[{,]\s*(\[|"")/.test(declaration) || keys.some((key) => declaration.includes(key));
  }

  /** True for `{ key }` as the parameter, `parameter.key` and `{ key } = parameter`, also through a copy by a spread. */
  reads(key: string): boolean {
    const { declaration, body, name } = this;
    const pattern = String.raw`\{(?:[^{}]*,)?\s*${key}\s*(?:[,:=][^{}]*)?\}`;
    if (declaration?.startsWith("{") === true)
      return new RegExp(String.raw`^\{(?:[^{}]*,)?\s*${key}\s*[,:=}]`).test(declaration);
    if (name === null || this.isShadowed(name)) return false;
    const copy = String.raw`\{[^{}]*\.\.\.${name}[^{}]*\}`;
    const alias = patternOfName(new RegExp(String.raw`([\w$]+)\s*=\s*${copy}`).exec(body)?.[1]);
    const whole = `(?:${name}|${copy}${alias === null ? "" : `|${alias}`})`;
    return new RegExp(String.raw`${whole}\??\.${key}\b|${pattern}\s*=\s*${whole}|structuredClone\(${name}`).test(body);
  }

  /** True if it may copy the parameter's fields, as `{ ...defaults, ...filter }` does. That reads each, but uses none. */
  get isCopied(): boolean {
    const { declaration, body, name } = this;
    if (name === null) return declaration === null || declaration?.includes("...") === true;
    return new RegExp(String.raw`\.\.\.\(?${name}|Object\.assign\([^()]*${name}|\.\.\.[\w$]+\s*\}\s*=\s*${name}`).test(
      body,
    );
  }

  /** True if another function may get the whole parameter. */
  get isPassedOn(): boolean {
    const { declaration, body, name } = this;
    return name === null ? declaration === null : new RegExp(String.raw`[(,]\s*${name}\s*[,)]`).test(body);
  }

  /** A minifier gives the same name to many variables. */
  private isShadowed(name: string): boolean {
    const list = String.raw`\([^()]*${name}[^()]*\)`;
    return new RegExp(String.raw`\b(?:const|let|var)\s+${name}|(?:${name}|${list})\s*=>|\bfunction\b[^(]*${list}`).test(
      this.body,
    );
  }
}

/** Matches the variable, but no longer name and no property. */
function patternOfName(name: string | undefined): string | null {
  return name === undefined ? null : String.raw`(?<![\w$]|[^.]\.)${name.replaceAll("$", "\\$")}(?![\w$])`;
}

/** `parameters` is null if the function may read any argument. Its `length` omits those with a default. */
function partsOf(source: string): { readonly parameters: string[] | null; readonly body: string } {
  const unknown = { parameters: null, body: "" };
  if (/\barguments\b|\[native code\]/.test(source)) return unknown; // a bound function hides its source
  const code = source.replace(COMMENTS_AND_STRINGS, withoutText);
  if (/^[^(]*=>/.test(code)) return { parameters: ["context"], body: "" };
  let [depth, list, at] = [1, "", code.indexOf("(") + 1];
  for (; at < code.length; at += 1) {
    const character = code[at] as string;
    if (character === "/") return unknown; // a regular expression may have any brackets
    if ("([{".includes(character)) depth += 1;
    else if (")]}".includes(character)) depth -= 1;
    if (depth === 0) break;
    list += character === "," && depth === 1 ? "\0" : character;
  }
  const parameters = list.split("\0").flatMap((parameter) => parameter.trim() || []);
  return parameters.at(-1)?.startsWith("...") === true ? unknown : { parameters, body: code.slice(at + 1) };
}

/** Keeps only the expressions of a template. */
function withoutText(literal: string): string {
  if (literal.startsWith("/")) return "";
  const expressions = literal.startsWith("`") ? [...literal.matchAll(/\$\{([^{}]*)\}/g)] : [];
  return `""${expressions.map(([, code]) => `+(${code})`).join("")}`;
}
