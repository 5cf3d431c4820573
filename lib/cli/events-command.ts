import type { ClientRequest, IncomingMessage } from "node:http";
import { createParser } from "eventsource-parser";
import { printable } from "../base/printable.js";
import { ofNode } from "../core/entry.js";
import { ESSENTIAL_EVENTS } from "../events/text.js";
import { httpOf } from "../ops/member-report.js";
import { type ClientCommand, type ClientContext, printJson } from "./client-command.js";
import { AccessError, refusalError, setAddressCommand } from "./cluster-client.js";
import { EventPrinter } from "./event-line.js";
import { type ClientCredentials, openRequest, readReply } from "./http-client.js";
import { type Survey, survey } from "./status-command.js";
import { CliError, EXIT, interruptedExit, messageOf, unlessInterrupted } from "./terminal.js";

/** How often the command looks for nodes that have joined, left or moved. */
const SURVEY_EVERY_MS = 1000;

export const eventsCommand: ClientCommand = {
  name: "events",
  arguments: "",
  summary: "Follow the events of all nodes until Ctrl-C, even as nodes restart, join or leave.",
  options: ["node", "type", "all", "since", "count"],
  examples: [
    ["rxraft events", "the essential events of all nodes"],
    ["rxraft events --type NewLeader,LeadershipTransferEnded --since start", "past and new changes of the leader"],
    ["rxraft events --node a --all --json", "every event of one node, as one JSON object per line"],
  ],
  run: async (context) => {
    const types = wantedTypes(context);
    const first = await survey(context.cluster);
    requireNodes(first, context);
    const interrupt = context.interrupt();
    const isComplete = new AbortController();
    const end = AbortSignal.any([interrupt, isComplete.signal]);
    const nodes = new FollowedNodes(context, types, first, (denial) => isComplete.abort(denial));
    try {
      while (!end.aborted) {
        await context.pause(SURVEY_EVERY_MS, end);
        const found = await unlessInterrupted(survey(context.cluster), end, () => null);
        if (found !== null) nodes.update(found);
      }
    } finally {
      nodes.close();
    }
    if (end.reason instanceof AccessError) throw end.reason;
    return interrupt.aborted ? interruptedExit(interrupt) : EXIT.ok;
  },
};

/** The kinds of event to show; empty for all. */
function wantedTypes({ flags: { type, all } }: ClientContext): readonly string[] {
  if (type !== undefined && all === true) throw new CliError("--type and --all exclude each other", EXIT.usage);
  return type ?? (all === true ? [] : ESSENTIAL_EVENTS);
}

/** @throws {CliError} when no node answers, or the address of a node in --node is unknown. */
function requireNodes(found: Survey, { cluster, flags }: ClientContext): void {
  const reasons = [...found.errors].map(([endpoint, reason]) => `\n  ${printable(`${endpoint}: ${reason}`)}`);
  if (found.answers.size === 0)
    throw new CliError(
      `no node answers at ${cluster.endpoints.join(", ")}; give the HTTP address of a running node with --endpoint <host:port>${reasons.join("")}`,
      EXIT.unavailable,
    );
  const missing = flags.node?.find((id) => addressOf(id, found) === null);
  if (missing !== undefined)
    throw new CliError(`the HTTP address of node ${missing} is unknown; give it with --endpoint <host:port>`);
}

/**
 * Returns the HTTP address of a node: the address at which the node answered, otherwise the address in the
 * configuration. Returns null when neither is known.
 */
function addressOf(id: string, { answers, configuration }: Survey): string | null {
  return answers.get(id)?.endpoint ?? httpOf(configuration?.nodes[id]);
}

interface FollowedNode {
  readonly tail: EventTail;
  /**
   * The node's HTTP address in the configuration, at the time when its event stream was opened. If the configuration
   * later lists a different address, the node has moved. For a node without a listed address, this is the address of
   * the stream.
   */
  readonly http: string;
  isMember: boolean;
  isConnected: boolean;
}

/**
 * Streams and prints the events of all members. To "follow" a node means to keep its event stream open. The stream of a
 * removed node stays open until that node stops.
 */
class FollowedNodes {
  readonly #nodes = new Map<string, FollowedNode>();
  /**
   * The last event id of each node that is no longer followed. If the node comes back, its new `EventTail` continues
   * after this event.
   */
  readonly #positions = new Map<string, string>();
  /** Members without a known HTTP address. */
  readonly #unreachable = new Set<string>();
  readonly #printer: EventPrinter;
  #shown = 0;

  constructor(
    private readonly context: ClientContext,
    private readonly types: readonly string[],
    first: Survey,
    /** Called after --count events, or when a node denies access. */
    private readonly onComplete: (denial?: AccessError) => void,
  ) {
    this.#printer = new EventPrinter(context.terminal);
    for (const id of new Set([...first.answers.keys(), ...Object.keys(first.configuration?.nodes ?? {})]))
      this.#follow(id, first, context.flags.since ?? "now");
  }

  /** Begins to follow new members, and reports members that have moved or left. */
  update(found: Survey): void {
    const members = found.configuration?.nodes ?? {};
    if (Object.keys(members).length === 0) return; // no node answers, or none knows the members
    for (const [id, info] of Object.entries(members)) {
      const followed = this.#nodes.get(id);
      const http = httpOf(info);
      if (followed === undefined) {
        if (this.#follow(id, found, "start"))
          this.#note(`${id} joined the cluster; following it at ${http ?? "its old address"}`);
      } else if (http !== null && http !== followed.http) {
        this.#note(`${id} is at ${http} now`);
        this.#unfollow(id, followed);
        this.#connect(id, http, http, "start");
      }
    }
    for (const [id, followed] of this.#nodes) {
      const wasMember = followed.isMember;
      followed.isMember = Object.hasOwn(members, id);
      if (followed.isMember && !wasMember) this.#note(`${id} joined the cluster`);
      if (followed.isMember || !wasMember) continue;
      this.#note(
        `${id} left the cluster; ${followed.isConnected ? "following it until it stops" : "it does not answer"}`,
      );
      if (!followed.isConnected) this.#unfollow(id, followed);
    }
  }

  close(): void {
    for (const { tail } of this.#nodes.values()) tail.close();
  }

  /** Begins to follow a node. Returns false when --node excludes the node or its address is unknown. */
  #follow(id: string, found: Survey, since: "start" | "now"): boolean {
    if (this.context.flags.node?.includes(id) === false) return false;
    const address = addressOf(id, found);
    if (address === null) {
      if (!this.#unreachable.has(id))
        this.#note(
          `can't follow ${id}: its HTTP address is unknown; add it to the configuration: ${setAddressCommand(id)}`,
        );
      this.#unreachable.add(id);
      return false;
    }
    this.#unreachable.delete(id);
    const info = ofNode(found.configuration?.nodes, id);
    this.#connect(id, address, httpOf(info) ?? address, since, info !== undefined);
    return true;
  }

  #connect(id: string, address: string, http: string, since: "start" | "now", isMember = true): void {
    const query = this.types.length === 0 ? "" : `&type=${this.types.join(",")}`;
    const handlers = {
      onMessage: (message: SseMessage) => this.#show(id, message),
      onConnected: () => this.#setConnected(id, true),
      onDenied: this.onComplete,
      onLost: (reason: string) => this.#setConnected(id, false, reason),
    };
    const lastEventId = this.#positions.get(id) ?? "";
    const { cluster } = this.context;
    const url = cluster.urlOf(address, `/events?since=${since}${query}`);
    const tail = new EventTail(url, handlers, { lastEventId, credentials: cluster.options.http.credentials });
    this.#nodes.set(id, { tail, http, isMember, isConnected: true });
  }

  #unfollow(id: string, { tail }: FollowedNode): void {
    tail.close();
    this.#positions.set(id, tail.lastEventId);
    this.#nodes.delete(id);
  }

  #show(id: string, message: SseMessage): void {
    const { count = Infinity, json } = this.context.flags;
    if (this.#shown >= count) return;
    this.#shown += 1;
    if (json === true) printJson(this.context, JSON.parse(message.data));
    else this.#printer.message(id, message);
    if (this.#shown >= count) this.onComplete();
  }

  #setConnected(id: string, isConnected: boolean, reason = ""): void {
    const followed = this.#nodes.get(id);
    if (followed === undefined) return;
    const wasConnected = followed.isConnected;
    followed.isConnected = isConnected;
    if (!followed.isMember && !isConnected) return this.#unfollow(id, followed);
    if (isConnected && !wasConnected) this.#note(`connected to ${id} again`);
    if (!isConnected && wasConnected) this.#note(`lost the connection to ${id}: ${reason}; trying again`);
  }

  #note(text: string): void {
    this.context.notes.line(text);
  }
}

/** The server sends a heartbeat every 15 s. After two missing heartbeats, `EventTail` treats the connection as lost. */
const SILENCE_MS = 40_000;
const DEFAULT_RETRY_MS = 500;
const MAX_RETRY_MS = 5000;

interface EventTailHandlers {
  onMessage(message: SseMessage): void;
  /** Called after each successful connection. */
  onConnected?(): void;
  /** Called after each failed attempt to connect and each lost connection. The tail then connects again. */
  onLost?(reason: string): void;
  /** Called instead of `onLost` when the node denies access. The tail is then closed. */
  onDenied?(error: AccessError): void;
}

interface EventTailOptions {
  /** The pause before the tail connects again. Default: the delay that the server asks for. */
  readonly retryMs?: number;
  /** Resumes the stream after this event. By default, the URL's `since` parameter sets the starting point. */
  readonly lastEventId?: string;
  readonly credentials?: ClientCredentials;
}

/**
 * Reads the event stream of a node (`GET /events`) until `close()`. After a lost connection or a restart of the node,
 * the reader connects again and continues with the next event. A handler may call `close()`.
 */
export class EventTail {
  #lastEventId: string;
  #retryMs = DEFAULT_RETRY_MS;
  #request: ClientRequest | null = null;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(
    private readonly url: string,
    private readonly handlers: EventTailHandlers,
    private readonly options: EventTailOptions = {},
  ) {
    this.#lastEventId = options.lastEventId ?? "";
    this.#connect();
  }

  /** The id of the last event; empty before the first event. Another `EventTail` can continue after this event. */
  get lastEventId(): string {
    return this.#lastEventId;
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#request?.destroy();
  }

  #connect(): void {
    const position = this.#lastEventId === "" ? {} : { "Last-Event-ID": this.#lastEventId };
    const headers = { Accept: "text/event-stream", ...position };
    let isLost = false;
    const lose = (reason: string): void => {
      if (isLost || this.#isClosed) return;
      isLost = true;
      this.#request?.destroy();
      this.handlers.onLost?.(reason);
      if (!this.#isClosed) this.#timer = setTimeout(() => this.#connect(), this.options.retryMs ?? this.#retryMs);
    };
    try {
      this.#request = openRequest(this.url, { agent: false, headers }, this.options.credentials ?? {})
        .setTimeout(SILENCE_MS, () => lose(`no data arrived for ${SILENCE_MS / 1000} s`))
        .on("error", (error) => lose(error.message))
        .on("response", (incoming) => {
          if (incoming.statusCode === 200) this.#read(incoming, lose);
          else void this.#readRefusal(incoming, lose);
        })
        .end();
    } catch (error) {
      queueMicrotask(() => lose(messageOf(error))); // deferred, because the constructor may still be running
    }
  }

  async #readRefusal(incoming: IncomingMessage, lose: (reason: string) => void): Promise<void> {
    const error = await readReply(incoming).then(refusalError, () => null);
    if (!(error instanceof AccessError))
      return lose(`the server answered with status ${incoming.statusCode ?? "unknown"}`);
    this.close();
    this.handlers.onDenied?.(error);
  }

  #read(incoming: IncomingMessage, lose: (reason: string) => void): void {
    const parser = new SseParser(this.#lastEventId);
    incoming.setEncoding("utf8"); // decodes characters whose bytes are split between two chunks
    incoming.on("data", (text: string) => {
      try {
        for (const message of parser.push(text)) {
          if (this.#isClosed) return;
          this.#lastEventId = message.id;
          this.handlers.onMessage(message);
        }
      } catch (error) {
        return lose(messageOf(error));
      }
      this.#lastEventId = parser.lastEventId;
      this.#retryMs = Math.min(parser.retryMs ?? DEFAULT_RETRY_MS, MAX_RETRY_MS);
    });
    incoming.on("error", (error) => lose(error.message));
    incoming.on("close", () => lose("the server closed the connection"));
    this.handlers.onConnected?.();
  }
}

/** One message of a stream of server-sent events. */
export interface SseMessage {
  /** The id of the message. A message without an id inherits the last id before it, as the standard requires. */
  readonly id: string;
  readonly event: string;
  readonly data: string;
}

/** rxraft's events stay below this size. A longer message means that the server is not an rxraft node. */
const MAX_MESSAGE_CHARACTERS = 4 * 1024 * 1024;

/**
 * Parses server-sent events with `eventsource-parser`, which ignores the id of a message without data. The server's
 * heartbeats have an id but no data, and the client needs their ids to resume at the right place. As a workaround, this
 * class adds an empty data line to every message before parsing, and strips that line afterwards.
 */
export class SseParser {
  /** How long the server asks the client to wait before it connects again; null if the server has not said. */
  retryMs: number | null = null;
  #isAtLineStart = true;
  readonly #messages: SseMessage[] = [];
  readonly #parser = createParser({
    maxBufferSize: MAX_MESSAGE_CHARACTERS,
    onEvent: ({ id = this.lastEventId, event = "message", data }) => {
      this.lastEventId = id;
      if (data !== "") this.#messages.push({ id, event, data: data.replace(/\n$/, "") });
    },
    onRetry: (retryMs) => (this.retryMs = retryMs),
    onError: ({ type }) => {
      // The standard says to ignore the other errors, such as an unknown field.
      if (type === "max-buffer-size-exceeded")
        throw new Error(`a message of the event stream is longer than ${MAX_MESSAGE_CHARACTERS} characters`);
    },
  });

  constructor(public lastEventId = "") {}

  /**
   * Parses the next chunk of the stream, and returns any messages that are now complete.
   * @throws {Error} when a message is too large.
   */
  push(text: string): SseMessage[] {
    for (const line of text.match(/[^\n]*\n|[^\n]+/g) ?? []) {
      this.#parser.feed(this.#isAtLineStart && line === "\n" ? "data\n\n" : line);
      this.#isAtLineStart = line.endsWith("\n");
    }
    return this.#messages.splice(0);
  }
}
