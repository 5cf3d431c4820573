import { styleText } from "node:util";
import { printable } from "../base/printable.js";
import { unlessAborted } from "../base/waits.js";

/**
 * Prints text for the person at the terminal, with colours and a progress line. It escapes line breaks and all other
 * control characters, except for the colours of `style`.
 */
export interface Terminal {
  readonly style: Style;
  /** True on a terminal that can rewrite the progress line; false for a pipe or a file. */
  readonly isInteractive: boolean;
  /** Prints a line, above the progress line if there is one. */
  readonly line: (text?: string) => void;
  /** Replaces the progress line; an empty text removes it. Does nothing unless `isInteractive`. */
  readonly progress: (text: string) => void;
}

type Environment = Readonly<Record<string, string | undefined>>;
type Output = Pick<NodeJS.WriteStream, "write"> & { readonly isTTY?: boolean; readonly columns?: number };

export function createTerminal(output: Output, env: Environment): Terminal {
  const isInteractive = output.isTTY === true && env["TERM"] !== "dumb";
  let shown = "";
  const erase = (): void => {
    if (shown !== "") output.write("\r\u001b[K");
  };
  const style = styleFor(isInteractive, env);
  const escape = style === plainStyle ? printable : printableAroundColours;
  return {
    style,
    isInteractive,
    line: (text = "") => {
      erase();
      output.write(`${escape(text)}\n${shown}`);
    },
    progress: (text) => {
      if (!isInteractive) return;
      erase();
      shown = printable(text).slice(0, (output.columns ?? 80) - 1);
      output.write(shown);
    },
  };
}

const FORMATS = {
  dim: "dim",
  bold: "bold",
  good: "green",
  notice: "yellow",
  bad: "red",
  blue: "blue",
  magenta: "magenta",
  cyan: "cyan",
} as const;

export type Tone = "plain" | keyof typeof FORMATS;

/** Makes a text `printable`, and may colour it. */
export type Style = (tone: Tone, text: string) => string;

export const plainStyle: Style = (_, text) => printable(text);

export const colourStyle: Style = (tone, text) =>
  tone === "plain" ? printable(text) : styleText(FORMATS[tone], printable(text), { validateStream: false });

/** The escape codes that switch `FORMATS` on and off. */
// eslint-disable-next-line no-control-regex -- colours are control characters
const COLOUR = /(\u001b\[(?:1|2|22|3[1-69])m)/;

function printableAroundColours(text: string): string {
  // `split` puts the separators at the odd positions.
  return text
    .split(COLOUR)
    .map((part, i) => (i % 2 === 1 ? part : printable(part)))
    .join("");
}

/** Uses colours on a terminal. FORCE_COLOR overrides this default, and NO_COLOR (no-color.org) overrides both. */
export function styleFor(isTerminal: boolean, env: Environment): Style {
  if ((env["NO_COLOR"] ?? "") !== "") return plainStyle;
  const forced = env["FORCE_COLOR"] ?? "";
  if (forced !== "") return forced === "0" ? plainStyle : colourStyle;
  return isTerminal && env["TERM"] !== "dumb" ? colourStyle : plainStyle;
}

/** The exit codes of the `rxraft` command. */
export const EXIT = Object.freeze({
  ok: 0,
  failed: 1,
  /** The command line or the environment is wrong. For example, an option is unknown, or a port is in use. */
  usage: 2,
  /** No node could answer, or there is no leader. The same call may succeed later. */
  unavailable: 3,
  /** The request may or may not have taken effect. */
  indeterminate: 4,
  /** `compare` has found a difference. */
  differ: 5,
  /** `compare` has not covered all members. */
  unchecked: 6,
  /** Ended by Ctrl-C or by another signal. */
  interrupted: 130,
});

/** An error that is shown to the user as a plain message, without a stack trace. */
export class CliError extends Error {
  constructor(
    message: string,
    readonly exitCode: number = EXIT.failed,
  ) {
    super(message);
    this.name = "CliError";
  }
}

/** Runs a check of the user's input. @throws {CliError} with exit code 2, and with its message after `prefix`. */
export function orUsageError<T>(check: () => T, prefix = ""): T {
  try {
    return check();
  } catch (error) {
    throw new CliError(`${prefix}${shortMessageOf(error)}`, EXIT.usage);
  }
}

/**
 * Returns the message of an error, or its code if the message is empty. The message is empty if a host name such as
 * `localhost` has several IP addresses, and Node.js could connect to none of them. `messageOf` would list them all.
 */
export function shortMessageOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const { message, code, name } = error as Error & { readonly code?: string };
  return message === "" ? (code ?? name) : message;
}

/** The `reason` of the abort signal if standard output was closed, for example by `head` in `rxraft events | head`. */
export const OUTPUT_CLOSED = "the output is closed";

/** The exit code of a command that runs until it is interrupted: 130 after a signal, 0 when the output was closed. */
export function interruptedExit(interrupt: AbortSignal): number {
  return interrupt.reason === OUTPUT_CLOSED ? EXIT.ok : EXIT.interrupted;
}

/** Waits for `promise`. If `interrupt` aborts first, stops waiting and returns `fallback()` instead. */
export async function unlessInterrupted<T, U>(
  promise: Promise<T>,
  interrupt: AbortSignal,
  fallback: () => U,
): Promise<T | U> {
  try {
    return await unlessAborted(promise, interrupt);
  } catch (error) {
    if (interrupt.aborted && error === interrupt.reason) return fallback();
    throw error;
  }
}
