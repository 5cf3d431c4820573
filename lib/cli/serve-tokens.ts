/** The file of `--tokens`. Its lines have the form `<role> <token> name=<name>  # comment`; the name is optional. */
import {
  type AccessRole,
  type Authorize,
  hashOf,
  ROLES,
  TOKEN_PATTERN,
  TOKEN_RULE,
  tokenHashOf,
} from "../ops/http/access.js";
import type { OpsRequest } from "../ops/http/exchange.js";

/** Returns the role of a request's token. */
export interface Tokens extends Authorize {
  /** Null if the token is unknown, or has no name. */
  nameOf(request: OpsRequest): string | null;
  readonly entries: readonly Entry[];
}

interface Entry {
  readonly token: string;
  readonly role: AccessRole;
  readonly name: string | null;
}

/** @throws {Error} that never quotes a line, to avoid leaking a token. */
export function parseTokens(text: string): Tokens {
  const roles = new Map<string, AccessRole>();
  const entries = linesOf(text).flatMap((words, index) => {
    if (words.length === 0) return [];
    const entry = entryOf(words, index + 1);
    if ((roles.get(entry.token) ?? entry.role) !== entry.role)
      throw new Error(`the token in line ${index + 1} has two roles; use a token that no other role has`);
    roles.set(entry.token, entry.role);
    return entry;
  });
  return tokensOf(entries);
}

/**
 * What remains of the tokens after an edit that has a mistake. Such an edit grants nothing, but it must still revoke.
 * So a token ends unless the text has it outside of a remark, and keeps the lowest of its roles.
 */
export function tokensLeftIn(text: string, { entries }: Tokens): Tokens {
  const lines = linesOf(text).filter(([first = ""]) => /^\w/.test(first)); // a remark may begin with `//` or `;`
  const left = entries.flatMap((entry) => {
    const roles = lines.filter((words) => words.includes(entry.token)).map(([role]) => role);
    const role = ROLES.find((each) => each === entry.role || roles.includes(each)) as AccessRole;
    return roles.length === 0 ? [] : { ...entry, role };
  });
  return tokensOf(left);
}

/** The words of each line. */
function linesOf(text: string): string[][] {
  return text.split("\n").map((line) => line.replace(/(^|\s)#.*/, "").match(/\S+/g) ?? []);
}

/** Without `name=`, a second token on a line would pass for a name, and end up in the log. */
function entryOf([word, token = "", ...rest]: readonly string[], line: number): Entry {
  const role = ROLES.find((each) => each === word);
  const name = /^name=(\S{1,64})$/.exec(rest.join(" "))?.[1] ?? null;
  if (role === undefined || (rest.length > 0 && name === null))
    throw new Error(
      `line ${line} is wrong; write a role (${ROLES.join(", ")}), a space and a token, and optionally name=<up to 64 characters without spaces>`,
    );
  if (!TOKEN_PATTERN.test(token)) throw new Error(`the token in line ${line} is wrong; use ${TOKEN_RULE}`);
  return { token, role, name };
}

function tokensOf(entries: readonly Entry[]): Tokens {
  const byHash = new Map(entries.map((entry) => [hashOf(entry.token), entry]));
  const entryFor = (request: OpsRequest): Entry | undefined => byHash.get(tokenHashOf(request) ?? "");
  const nameOf: Tokens["nameOf"] = (request) => entryFor(request)?.name ?? null;
  return Object.assign((request: OpsRequest) => entryFor(request)?.role ?? null, { nameOf, entries });
}
