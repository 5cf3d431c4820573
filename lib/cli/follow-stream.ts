import { printable } from "../base/printable.js";
import { PULSE_HEADER, PULSE_MS } from "../ops/http/stream-pool.js";
import { type SseMessage, SseParser } from "../remote/watch/sse-parser.js";
import type { ClientContext } from "./client-command.js";
import { SILENCE_MS } from "./event-tail.js";
import type { HttpCall } from "./http-client.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";

const RETRY_MS = 500;
/** A node that misses this many pulses counts as frozen. */
const MAX_MISSED_PULSES = 5;

type ByteStream = AsyncIterable<Uint8Array>;

interface Following {
  /** What the notes call the stream. */
  readonly noun: string;
  readonly open: (call: HttpCall, lastEventId: string) => Promise<ByteStream>;
  /** Returns false once it has had enough. */
  readonly handle: (message: SseMessage) => boolean;
  readonly onResumed?: () => void;
}

/**
 * Follows server-sent events, and resumes them when their node fails, freezes or ends the stream. It gives up on an
 * unavailable cluster only at the first connection.
 * @throws {CliError}
 */
export async function followStream(
  context: ClientContext,
  interrupt: AbortSignal,
  following: Following,
): Promise<void> {
  let lastEventId = "";
  const connect = (): Promise<ByteStream> => following.open(callAfter(lastEventId), lastEventId);
  let stream: ByteStream | null = await connect();
  while (stream !== null) {
    const parser = new SseParser(lastEventId);
    const reason = await readAll(context, stream, parser, following).catch(shortMessageOf);
    if (reason === null || interrupt.aborted) return;
    lastEventId = parser.lastEventId;
    context.notes.line(`the ${following.noun} was cut off: ${printable(reason)}; trying again`);
    stream = await reconnect(context, interrupt, connect);
    if (stream !== null) following.onResumed?.();
  }
}

function callAfter(lastEventId: string): HttpCall {
  return {
    isStreamed: true,
    headers: { [PULSE_HEADER]: "true", ...(lastEventId !== "" && { "Last-Event-ID": lastEventId }) },
    silenceMs: (answered) => (PULSE_HEADER in answered ? MAX_MISSED_PULSES * PULSE_MS : SILENCE_MS),
  };
}

/** Reads no faster than the output is read. Resolves with why the stream has ended, or null if `handle` has enough. */
async function readAll(
  context: ClientContext,
  stream: ByteStream,
  parser: SseParser,
  { handle }: Following,
): Promise<string | null> {
  const decoder = new TextDecoder();
  for await (const chunk of stream) {
    for (const message of parser.push(decoder.decode(chunk, { stream: true }))) {
      if (message.event === "end") return (JSON.parse(message.data) as { error: { message: string } }).error.message;
      if (!handle(message)) return null;
    }
    await context.whenWritten();
  }
  return "the node has closed the connection";
}

/** Null if the command is interrupted first. */
async function reconnect(
  context: ClientContext,
  interrupt: AbortSignal,
  connect: () => Promise<ByteStream>,
): Promise<ByteStream | null> {
  for (;;) {
    await context.pause(RETRY_MS, interrupt);
    if (interrupt.aborted) return null;
    try {
      return await connect();
    } catch (error) {
      if (!(error instanceof CliError) || error.exitCode !== EXIT.unavailable) throw error;
    }
  }
}
