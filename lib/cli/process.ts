import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";
import { Subject } from "rxjs";
import { systemClock } from "../base/ports.js";
import { printableLines } from "../base/printable.js";
import { pause } from "../base/waits.js";
import { runCheck } from "./check/command.js";
import type { ProcessContext } from "./client-command.js";
import { type CommandContext, runCluster } from "./cluster-command.js";
import { exportFile, importFile } from "./database-commands.js";
import { readInput, readLine } from "./input.js";
import { type Actions, runClient, runProgram } from "./program.js";
import { recover, restore } from "./recovery-commands.js";
import { createLog } from "./serve-log.js";
import { serve, type ServeFlags } from "./serve.js";
import { CliError, createTerminal, EXIT, OUTPUT_CLOSED } from "./terminal.js";

/**
 * Lets the heap grow to four times its live data between two full garbage collections. Without this flag, a node that
 * handles 4,000 puts a second runs a full collection every second. Each collection takes 30 to 70 ms of processor time.
 */
const HEAP_GROWTH = "--heap-growing-percent=300";

/** `serve` kills its own process if a shutdown takes longer than both --stop-timeout-ms and `MIN_KILL_MS`. */
const MIN_KILL_MS = 5000;
/** How long `serve` waits for its log output to be flushed before it exits. */
const LOG_FLUSH_MS = 250;

const actions: Actions = {
  serve: (flags) => serveUntilSignalled(flags),
  cluster: (flags) => (flags.check ? runCheck(flags, clusterContext()) : runCluster(flags, clusterContext())),
  recover: (flags) => recover(flags, processContext()),
  restore: (file, flags) => restore(file, flags, processContext()),
  import: (database, backup, flags) => importFile(database, backup, flags, processContext()),
  export: (backup, database) => exportFile(backup, database, processContext()),
  client: (command, args, flags) => runClient(command, args, flags, processContext()),
};

/** Runs `rxraft`. It connects the commands to the streams, signals and exit code of the process. */
export async function runProcess(): Promise<never> {
  watchOutput();
  try {
    process.exitCode = await runProgram(process.argv.slice(2), packageVersion(), actions, {
      out: (text) => process.stdout.write(text),
      err: (text) => process.stderr.write(printableLines(text)),
    });
  } catch (error) {
    const text = error instanceof CliError ? error.message : String(error instanceof Error ? error.stack : error);
    process.stderr.write(`rxraft: ${printableLines(text)}\n`);
    process.exitCode = error instanceof CliError ? error.exitCode : EXIT.failed;
  }
  await whenWritten();
  process.exit(); // an open handle, such as the IPC channel to the parent, would keep the process alive
}

/** Lets the command fail if its output is incomplete. */
function watchOutput(): void {
  let outputError: Error | undefined;
  if (!((process.stdout as object) instanceof Socket)) process.stdout._write = writeWhole;
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (!/^(EPIPE|ECONNRESET|EOF)$/.test(error.code ?? "")) outputError ??= error; // a pipe may close, as in `| head`
  });
  process.on("exit", (code) => {
    if (outputError === undefined) return;
    if (code === EXIT.ok || code === EXIT.interrupted) process.exitCode = EXIT.failed; // the other codes say more
    process.stderr.write(
      `rxraft: the output is incomplete (${outputError.message}); free space, or send it elsewhere\n`,
    );
  });
}

function clusterContext(): CommandContext {
  return {
    // In the package, this code is in `chunks/`, so `import.meta.url` is not the script that users run.
    script: fileURLToPath(new URL("../cli/main.js", import.meta.url)),
    terminal: createTerminal(process.stdout, process.env),
    interrupt: interruptSignal(),
  };
}

function processContext(): ProcessContext {
  return {
    write: (data) => void process.stdout.write(data),
    deliver: (data) =>
      new Promise((done, fail) => process.stdout.write(data, (error) => (error ? fail(error) : done()))),
    whenWritten,
    terminal: createTerminal(process.stdout, process.env),
    notes: createTerminal(process.stderr, process.env),
    readInput: (maxBytes) => readInput(process.stdin, maxBytes),
    ask,
    interrupt: interruptSignal,
    pause: (ms, signal) => pause(ms, systemClock, signal),
    now: () => performance.now(),
  };
}

async function serveUntilSignalled(flags: ServeFlags): Promise<never> {
  setFlagsFromString(HEAP_GROWTH);
  const log = createLog(process.stdout, flags.logFormat ?? (process.stdout.isTTY ? "text" : "json"), () => Date.now());
  process.stderr.on("error", () => undefined); // stderr may share the log's broken pipe; keep running
  const reloads = new Subject<void>();
  // On Windows, SIGHUP says that the console is closing, and that the process has a few seconds left.
  const isWindows = process.platform === "win32";
  if (!isWindows) process.on("SIGHUP", () => reloads.next());
  const interrupt = abortOn(isWindows ? ["SIGINT", "SIGBREAK", "SIGHUP"] : ["SIGINT", "SIGTERM"]).signal;
  const stopped = new Promise<string>((resolve) => {
    interrupt.addEventListener("abort", () => resolve(String(interrupt.reason)));
    const leave = (): void => resolve("the parent process has ended or disconnected");
    if (process.send !== undefined && !process.connected) leave();
    process.once("disconnect", leave);
  });
  process.on("uncaughtException", (error) => {
    log.error("uncaught exception", { error: error.stack ?? error.message });
    process.exit(EXIT.failed); // safe: every acknowledged write is on disk
  });
  const kill = (): void => {
    log.error("the node did not stop in time, so the process kills itself; check the disk");
    process.kill(process.pid, "SIGKILL"); // `process.exit()` would wait for a disk that hangs
    process.exit(EXIT.failed); // fallback: Linux ignores the SIGKILL if this process is PID 1 of a container
  };
  const killLater = (): void => void setTimeout(kill, Math.max(flags.stopTimeoutMs, MIN_KILL_MS));
  void stopped.then(killLater);
  const tellParent = (message: object): void => void process.send?.(message, () => undefined); // see `disconnect`
  process.exitCode = await serve(flags, log, tellParent, stopped, reloads, killLater);
  await Promise.race([whenWritten(), sleep(LOG_FLUSH_MS)]);
  process.exit();
}

function whenWritten(): Promise<void> {
  return new Promise((resolve) => process.stdout.write("", () => resolve()));
}

async function ask(question: string): Promise<string | null> {
  process.stderr.write(question);
  const line = await readLine(process.stdin);
  if (line === null || !process.stdin.isTTY) process.stderr.write("\n");
  return line;
}

/**
 * Creates an `AbortSignal` that aborts at the first SIGINT, SIGTERM or SIGHUP. It also aborts when a write to
 * standard output has failed. A second SIGINT, SIGTERM or SIGHUP ends the process at once.
 */
function interruptSignal(): AbortSignal {
  const controller = abortOn(["SIGINT", "SIGTERM", "SIGHUP"]);
  process.stdout.on("error", () => controller.abort(OUTPUT_CLOSED));
  return controller.signal;
}

function abortOn(signals: readonly NodeJS.Signals[]): AbortController {
  const controller = new AbortController();
  for (const signal of signals) {
    process.on(signal, () => {
      if (controller.signal.aborted) process.exit(EXIT.interrupted);
      controller.abort(signal);
    });
  }
  return controller;
}

function packageVersion(): string {
  return (createRequire(import.meta.url)("rxraft/package.json") as { readonly version: string }).version;
}

/** If a file takes only a part, as on a full disk, Node.js's own `_write` drops the rest and reports success. */
function writeWhole(chunk: Uint8Array, _encoding: string, done: (error?: Error) => void): void {
  try {
    writeFileSync(process.stdout.fd, chunk);
  } catch (error) {
    return done(error as Error);
  }
  done();
}
