import { printable } from "./printable.js";

/** @param forEvents takes the place of a message that quotes the application's data, which events must not carry. */
export type Warn = (code: `RXRAFT_${string}`, message: string, forEvents?: string) => void;

/**
 * Tells the developer of something that must not go unseen, even if nobody listens to the events. A member reports an
 * event beside it: one of a kind of its own, or `WarningRaised` through `warnerOf`.
 */
export function warn(code: `RXRAFT_${string}`, message: string): void {
  const { process } = globalThis as { readonly process?: Partial<NodeJS.Process> };
  if (process?.emitWarning !== undefined) process.emitWarning(printable(message), { code });
  // eslint-disable-next-line no-console -- a browser has no process warnings
  else console.warn(`[${code}] ${printable(message)}`);
}

/** Like `warn`, for a warning with a stack. `warn` doesn't call it, because that would enlarge the client's bundle. */
export function warnInLines(code: `RXRAFT_${string}`, lines: readonly string[]): void {
  const { process } = globalThis as { readonly process?: Partial<NodeJS.Process> };
  const text = lines.map(printable).join("\n");
  if (process?.emitWarning !== undefined) process.emitWarning(text, { code });
  // eslint-disable-next-line no-console -- a browser has no process warnings
  else console.warn(`[${code}] ${text}`);
}
