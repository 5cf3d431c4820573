import * as errors from "../../../lib/base/errors.js";
import { TransactionRefusedError } from "../../../lib/sqlite/base/refusal.js";
import { sourcesIn } from "./sources.js";

/** The class and the code of every error that rxraft throws. */
export function errorCodes(): string[][] {
  const classes = Object.entries({ ...errors, TransactionRefusedError }).filter(
    ([name]) => name.endsWith("Error") && name !== "RaftError",
  );
  // Empty arrays satisfy every constructor.
  const codeOf = (type: unknown): string => new (type as new (...args: unknown[]) => errors.RaftError)([], []).code;
  return classes.map(([name, type]) => [name, codeOf(type)]).toSorted();
}

/** The code of every warning that rxraft emits. */
export function warningCodes(): string[] {
  const variables = ["RXRAFT_CA", "RXRAFT_ENDPOINT", "RXRAFT_TOKEN"];
  const codes = new Set(sourcesIn("lib").flatMap(({ text }) => text.match(/(?<=")RXRAFT_[A-Z_]+(?=")/g) ?? []));
  return [...codes].filter((code) => !variables.includes(code)).toSorted();
}
