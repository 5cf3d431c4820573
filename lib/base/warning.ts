import { builtinModule } from "./builtin-module.js";
import { textOf } from "./common-errors.js";
import { printable, printableStack } from "./printable.js";

export type WarningCode = `RXRAFT_${string}`;

/** A list is printed in lines, as for a stack. */
export type WarningText = string | readonly string[];

/**
 * Tells the developer of something that must not go unseen, even if nobody listens to the events. The parts of a node
 * get `Warnings.warn` (events/warnings.ts), which publishes the warning as an event, and then prints it.
 * @param forEvents takes the place of a text that quotes the application's data, which events must not carry.
 */
export type Warn = (code: WarningCode, text: WarningText, forEvents?: string) => void;

/** Returns the function that takes the exceptions of some work that nobody waits for. It warns of the first. */
export function warnOfFailure(warn: Warn, summary: string): (error: unknown) => void {
  let isFirst = true;
  return (error) => {
    const details = (error instanceof Error ? error.stack : undefined) ?? textOf(error);
    if (isFirst) warn("RXRAFT_BACKGROUND_FAILED", printableStack(`${summary}: ${details}`).split("\n"), summary);
    isFirst = false;
  };
}

/** Only for a warning that belongs to no running node. */
export function printWarning(code: WarningCode, text: WarningText): void {
  const { process } = globalThis as { readonly process?: Partial<NodeJS.Process> };
  const message = [text].flat().map(printable).join("\n");
  if (process?.emitWarning !== undefined) process.emitWarning(message, { code });
  // eslint-disable-next-line no-console -- a browser has no process warnings
  else console.warn("[%s] %s", code, message);
}

/** Prints an error that nobody handles, with its stack, fields and causes. Both arguments may have users' text. */
export function printError(title: string, error: unknown): void {
  // The console of a browser obeys no escape codes in an object, and lets the developer unfold it.
  const util = builtinModule("node:util") as { inspect(value: unknown): string } | undefined;
  // eslint-disable-next-line no-console -- an error must not vanish, and throwing it would end the process
  console.error("rxraft: %s:", printable(title), util ? printableStack(util.inspect(error)) : error);
}
