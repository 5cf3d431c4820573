import { Readable } from "node:stream";
import { ClusterClient } from "../../lib/cli/cluster-client.js";
import { type ClientCredentials, HttpClient } from "../../lib/cli/http-client.js";
import { readInput } from "../../lib/cli/input.js";
import { CLIENT_COMMANDS } from "../../lib/cli/program.js";
import { type ClientCommand, type ClientContext, type ClientFlags } from "../../lib/cli/client-command.js";
import { CliError, createTerminal } from "../../lib/cli/terminal.js";

/** The output and the exit code of a command. */
export interface CommandResult {
  readonly code: number;
  readonly out: string;
  readonly notes: readonly string[];
  readonly error: string | null;
}

/** Runs client commands in this process over real sockets. A test can replace the clock `now`. */
export class ClientFixture {
  readonly http: HttpClient;
  readonly interrupt = new AbortController();
  now: () => number = () => performance.now();
  input: Uint8Array = new Uint8Array(0);
  /** True to print as on a terminal, with colours. */
  isTerminal = false;
  /** Every pause that a command has requested, in milliseconds. The commands don't really wait. */
  readonly pauses: number[] = [];
  /** The binary output of the commands. */
  readonly delivered: Uint8Array[] = [];
  deliver = (data: Uint8Array): Promise<void> => Promise.resolve(void this.delivered.push(data));
  whenWritten: () => Promise<void> = () => Promise.resolve();
  execute = (command: ClientCommand, context: ClientContext): Promise<number> => command.run(context);
  /** Called with each note that a command prints. */
  onNote: (text: string) => void = () => undefined;
  /** Called with the whole output so far, each time a command prints something. */
  onOutput: (text: string) => void = () => undefined;

  constructor(credentials?: ClientCredentials) {
    this.http = new HttpClient(4, 600_000, credentials);
  }

  client(endpoints: readonly string[], timeoutMs = 600_000): ClusterClient {
    return new ClusterClient({ http: this.http, endpoints, timeoutMs, now: () => this.now() });
  }

  async run(
    name: string,
    args: readonly string[],
    endpoints: readonly string[],
    flags: ClientFlags = {},
  ): Promise<CommandResult> {
    const command = CLIENT_COMMANDS.find((each) => each.name === name);
    if (command === undefined) throw new Error(`no command ${name}`);
    let out = "";
    const notes: string[] = [];
    const write = (data: string | Uint8Array): void => {
      out += Buffer.from(data).toString();
      this.onOutput(out);
    };
    const output = { isTTY: this.isTerminal, write: (data: string | Uint8Array) => (write(data), true) };
    const terminal = createTerminal(output, {});
    const note = (text = ""): void => {
      notes.push(text);
      this.onNote(text);
    };
    const context: ClientContext = {
      args,
      flags,
      cluster: this.client(endpoints, (flags.timeoutS ?? 600) * 1000),
      write,
      deliver: (data) => this.deliver(data),
      whenWritten: () => this.whenWritten(),
      terminal,
      notes: { ...terminal, line: note, progress: note },
      now: () => this.now(),
      readInput: (maxBytes) => readInput(Readable.from([this.input]), maxBytes),
      ask: () => Promise.resolve(this.input.length === 0 ? null : Buffer.from(this.input).toString()),
      interrupt: () => this.interrupt.signal,
      pause: (ms) => {
        this.pauses.push(ms);
        return new Promise((resolve) => setImmediate(resolve));
      },
    };
    try {
      return { code: await this.execute(command, context), out, notes, error: null };
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
      return { code: error.exitCode, out, notes, error: error.message };
    }
  }

  /** Also ends commands that still run. */
  close(): void {
    this.interrupt.abort();
    this.http.close();
  }
}
