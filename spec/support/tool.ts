import { parseInteger } from "../../lib/cli/addresses.js";
import { EXIT, shortMessageOf, type Terminal } from "../../lib/cli/terminal.js";

/**
 * Shared code of the tools for developers (bench, chaos, simulate): flags, Ctrl-C and progress.
 */

/**
 * Runs a tool with the flags of its command line, and resolves with the exit code. `parse` returns null if the flags
 * ask for help, and throws an error if a flag is wrong. In both cases, the tool prints its usage.
 */
export async function runTool<Flags>(
  parse: (args: readonly string[]) => Flags | null,
  usage: string,
  run: (flags: Flags) => Promise<number>,
): Promise<number> {
  let flags: Flags | null;
  try {
    flags = parse(process.argv.slice(2));
  } catch (error) {
    process.stderr.write(`${shortMessageOf(error)}\n\n${usage}`);
    return EXIT.usage;
  }
  if (flags !== null) return run(flags);
  process.stdout.write(usage);
  return EXIT.ok;
}

/**
 * Returns the integer in the flag `--name`, or `otherwise` if the flag is missing. @throws {Error} that names the flag.
 */
export function integerFlag<Otherwise>(
  name: string,
  text: string | undefined,
  min: number,
  max: number,
  otherwise: Otherwise,
): number | Otherwise {
  return text === undefined ? otherwise : namingFlag(name, () => parseInteger(text, min, max));
}

/** Adds the flag's name to the beginning of an error's message. */
export function namingFlag<T>(name: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new Error(`--${name}: ${shortMessageOf(error)}`, { cause: error });
  }
}

/**
 * Returns an `AbortSignal` that is aborted by the first SIGINT, SIGTERM or SIGHUP, with the name of this signal as the
 * reason. A second signal ends the process at once.
 */
export function interruptSignal(): AbortSignal {
  const controller = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    process.on(signal, () => {
      if (controller.signal.aborted) process.exit(EXIT.interrupted);
      controller.abort(signal);
    });
  }
  return controller.signal;
}

const BAR_WIDTH = 20;
/** Often enough to show that the tool still works, but rare enough for a log file. */
const LINE_EVERY_MS = 30_000;

/** Shows the progress of a long run: a bar on a terminal, a line every half minute elsewhere. */
export class Progress {
  readonly #terminal: Terminal;
  readonly #now: () => number;
  #nextLineAt: number;

  constructor(terminal: Terminal, now: () => number = () => performance.now()) {
    this.#terminal = terminal;
    this.#now = now;
    this.#nextLineAt = now() + LINE_EVERY_MS;
  }

  /** @param share of the whole, from 0 to 1. */
  show(share: number, text: string): void {
    const percent = `${Math.floor(share * 100)} %`.padStart(5);
    if (this.#terminal.isInteractive) {
      this.#terminal.progress(
        `${"█".repeat(Math.round(share * BAR_WIDTH)).padEnd(BAR_WIDTH, "░")} ${percent}  ${text}`,
      );
    } else if (this.#now() >= this.#nextLineAt) {
      this.#nextLineAt = this.#now() + LINE_EVERY_MS;
      this.#terminal.line(`${percent}  ${text}`);
    }
  }

  /** Removes the bar. */
  end(): void {
    this.#terminal.progress("");
  }
}
