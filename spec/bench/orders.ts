// The benchmark and its programs talk in lines of JSON. A program says `true` when it is ready, answers each order
// with one line, and ends with its standard input. The programs of the peers do the same.
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { basename } from "node:path";
import { createInterface } from "node:readline";

/** A program's functions, by the `type` of the order. */
type Handlers<Orders> = { readonly [Type in keyof Orders]: (order: never) => unknown };
type Handler<Orders, Type extends keyof Orders> = Extract<Orders[Type], (order: never) => unknown>;

/** The program's side. An order that fails ends the program. */
export async function obey(handlers: Handlers<Record<string, unknown>>): Promise<never> {
  console.log("true");
  for await (const line of createInterface({ input: process.stdin })) {
    const order = JSON.parse(line) as { readonly type: string };
    const handle = handlers[order.type];
    if (handle === undefined) throw new Error(`there is no order "${order.type}"`);
    console.log(JSON.stringify((await handle(order as never)) ?? null));
  }
  process.exit();
}

export interface User {
  readonly uid: number;
  readonly gid: number;
}

export interface ProgramOptions {
  readonly user?: User | undefined;
  readonly cwd?: string;
  /** Default: SIGKILL. */
  readonly killSignal?: NodeJS.Signals;
}

/** How much of a program's output explains its end. */
const KEPT_CHARACTERS = 2000;

/** The benchmark's side. */
export class Program<Orders = unknown> {
  readonly ended: Promise<void>;
  readonly #child: ChildProcessWithoutNullStreams;
  #lines: AsyncIterator<string, undefined> | undefined;
  readonly #killSignal: NodeJS.Signals;
  #log = "";

  constructor(
    file: string,
    args: readonly string[],
    env: NodeJS.ProcessEnv = {},
    { user, cwd, killSignal = "SIGKILL" }: ProgramOptions = {},
  ) {
    this.#child = spawn(file, args, { env: { ...process.env, ...env }, cwd, ...user });
    this.#killSignal = killSignal;
    this.ended = new Promise((resolve) => this.#child.once("close", () => resolve()));
    const keep = (text: unknown): void => void (this.#log = (this.#log + String(text)).slice(-KEPT_CHARACTERS));
    this.#child.on("error", keep);
    this.#child.stdin.on("error", keep);
    this.#child.stderr.on("data", keep);
    this.#child.stdout.on("data", (text) => this.#lines === undefined && keep(text)); // a server's log
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** Waits for the first line. Call it at once, and only for a program that takes orders. */
  async ready(): Promise<this> {
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
    await this.#answer();
    return this;
  }

  ask<Type extends keyof Orders>(
    type: Type,
    ...[order]: Parameters<Handler<Orders, Type>>
  ): Promise<Awaited<ReturnType<Handler<Orders, Type>>>> {
    this.#child.stdin.write(`${JSON.stringify(Object.assign({ type }, order))}\n`);
    return this.#answer() as Promise<Awaited<ReturnType<Handler<Orders, Type>>>>;
  }

  kill(): Promise<void> {
    this.#child.kill(this.#killSignal);
    return this.ended;
  }

  /** For a server, which takes no orders. @throws {Error} with the end of its log. */
  requireRunning(): void {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) throw this.#failure("ended");
  }

  async #answer(): Promise<unknown> {
    const line = (await this.#lines?.next())?.value;
    if (line !== undefined) return JSON.parse(line);
    await this.ended;
    throw this.#failure("ended before it answered");
  }

  #failure(what: string): Error {
    const name = basename(this.#child.spawnargs.find((arg) => arg.endsWith(".js")) ?? this.#child.spawnfile);
    return new Error(`${name} ${what} (${this.#child.exitCode ?? "killed"})\n${this.#log}`);
  }
}
