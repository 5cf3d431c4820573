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

/** How much of a program's standard error explains its end. */
const KEPT_CHARACTERS = 2000;

/** The benchmark's side. */
export class Program<Orders = unknown> {
  readonly ended: Promise<void>;
  readonly #child: ChildProcessWithoutNullStreams;
  #lines: AsyncIterator<string, undefined> | undefined;
  #stderr = "";

  constructor(file: string, args: readonly string[], env: NodeJS.ProcessEnv = {}) {
    this.#child = spawn(file, args, { env: { ...process.env, ...env } });
    this.ended = new Promise((resolve) => this.#child.once("close", () => resolve()));
    const keep = (text: unknown): void => void (this.#stderr = (this.#stderr + String(text)).slice(-KEPT_CHARACTERS));
    this.#child.on("error", keep);
    this.#child.stdin.on("error", keep);
    this.#child.stderr.on("data", keep);
    this.#child.stdout.resume(); // a server's log must not fill the pipe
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
    this.#child.kill("SIGKILL");
    return this.ended;
  }

  async #answer(): Promise<unknown> {
    const line = (await this.#lines?.next())?.value;
    if (line !== undefined) return JSON.parse(line);
    await this.ended;
    const name = basename(this.#child.spawnargs.find((arg) => arg.endsWith(".js")) ?? this.#child.spawnfile);
    throw new Error(`${name} ended before it answered (${this.#child.exitCode ?? "killed"})\n${this.#stderr}`);
  }
}
