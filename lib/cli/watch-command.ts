import { printable } from "../base/printable.js";
import { prefixProblem } from "./kv-service/kv-machine.js";
import { PULSE_HEADER, PULSE_MS } from "./kv-service/watches.js";
import { type SseMessage, SseParser } from "../remote/watch/sse-parser.js";
import { type ClientCommand, type ClientContext, print } from "./client-command.js";
import { SILENCE_MS } from "./event-tail.js";
import { CliError, EXIT, interruptedExit, messageOf, unlessInterrupted } from "./terminal.js";

const RETRY_MS = 500;
/** A node that misses this many pulses counts as frozen. */
const MAX_MISSED_PULSES = 5;

export const watchCommand: ClientCommand = {
  name: "watch",
  arguments: "[prefix]",
  summary:
    "Print the keys that begin with the prefix, then each change, until Ctrl-C. If its node fails, the watch goes on at another. After the line `reset`, all keys are listed anew, up to the line `listed`.",
  options: [],
  examples: [
    ["rxraft watch config/", ""],
    ["rxraft watch config/ --json", "one JSON object per line, with values in base64"],
  ],
  run: async (context) => {
    const [prefix = ""] = context.args;
    const problem = prefixProblem(prefix);
    if (problem !== null) throw new CliError(problem, EXIT.usage);
    const interrupt = context.interrupt();
    await unlessInterrupted(new Watcher(context, prefix, interrupt).run(), interrupt, () => undefined);
    return interruptedExit(interrupt);
  },
};

/** The data of an event. */
interface Fields {
  readonly key?: string;
  readonly revision?: number;
  readonly value?: string;
  readonly error?: { readonly message: string };
}

class Watcher {
  #lastEventId = "";

  constructor(
    private readonly context: ClientContext,
    private readonly prefix: string,
    private readonly interrupt: AbortSignal,
  ) {}

  /** Only the first connection has a time limit. @throws {CliError} */
  async run(): Promise<void> {
    const { context, interrupt } = this;
    let stream = await this.#connect();
    while (stream !== null) {
      const reason = await this.#printAll(stream).catch(messageOf);
      if (interrupt.aborted) return;
      context.notes.line(`the watch was cut off: ${printable(reason)}; trying again`);
      stream = await this.#reconnect();
      if (stream !== null) context.notes.line("watching again");
    }
  }

  async #connect(): Promise<AsyncIterable<Uint8Array> | null> {
    const { cluster } = this.context;
    const headers = this.#lastEventId === "" ? {} : { "Last-Event-ID": this.#lastEventId };
    const path = `/kv?watch&values=base64&prefix=${encodeURIComponent(this.prefix)}`;
    await cluster.learnMembers();
    return cluster.stream(path, {
      headers: { ...headers, [PULSE_HEADER]: "true" },
      silenceMs: (answered) => (PULSE_HEADER in answered ? MAX_MISSED_PULSES * PULSE_MS : SILENCE_MS),
    });
  }

  /** Null if the command is interrupted first. */
  async #reconnect(): Promise<AsyncIterable<Uint8Array> | null> {
    for (;;) {
      await this.context.pause(RETRY_MS, this.interrupt);
      if (this.interrupt.aborted) return null;
      try {
        return await this.#connect();
      } catch (error) {
        if (!(error instanceof CliError) || error.exitCode !== EXIT.unavailable) throw error;
      }
    }
  }

  /** Reads no faster than the output is read. Resolves with the reason why the stream has ended. */
  async #printAll(stream: AsyncIterable<Uint8Array>): Promise<string> {
    const parser = new SseParser(this.#lastEventId);
    const decoder = new TextDecoder();
    for await (const chunk of stream) {
      const messages = parser.push(decoder.decode(chunk, { stream: true }));
      this.#lastEventId = parser.lastEventId;
      for (const message of messages) {
        const fields = JSON.parse(message.data) as Fields;
        if (fields.error !== undefined) return fields.error.message;
        this.#print(message, fields);
      }
      await this.context.whenWritten();
    }
    return "the node has closed the connection";
  }

  #print({ event }: SseMessage, fields: Fields): void {
    const { style } = this.context.terminal;
    const { key, revision, value } = fields;
    print(this.context, { type: event, ...fields }, () => {
      if (key === undefined) return style("dim", event);
      const line = `${event.padEnd(6)}  ${String(revision)}  ${style("bold", key)}`;
      return value === undefined ? line : `${line}  ${printable(Buffer.from(value, "base64").toString())}`;
    });
  }
}
