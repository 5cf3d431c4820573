import type { IncomingMessage } from "node:http";
import { type SseMessage, SseParser } from "../../lib/remote/watch/sse-parser.js";
import { eventually } from "./eventually.js";
import { ask, begin } from "./http-request.js";

interface Listed {
  readonly key: string;
}

/** A client of `GET /kv?watch` that keeps a copy, as the manual describes it. */
export class KeyWatcher {
  readonly messages: SseMessage[] = [];
  readonly #copy = new Map<string, Listed>();
  lastEventId = "";
  isListed = false;
  response: IncomingMessage | null = null;

  constructor(readonly query = "values=base64") {}

  /** The entries, as a listing has them. */
  get copy(): Listed[] {
    return [...this.#copy.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** Each event as its kind and its key. */
  get lines(): string[] {
    return this.messages.map(({ event, data }) => `${event} ${(JSON.parse(data) as Partial<Listed>).key ?? ""}`.trim());
  }

  get isConnected(): boolean {
    return this.response?.destroyed === false;
  }

  /** Drops the connection, with all that is on its way, and resumes at the node. Resolves with the status. */
  async connect(url: string): Promise<number> {
    this.close();
    const headers = this.lastEventId === "" ? {} : { "Last-Event-ID": this.lastEventId };
    const response = await begin(`${url}/kv?watch&${this.query}`, { headers });
    const status = response.statusCode ?? 0;
    response.on("error", () => undefined); // `isConnected` tells
    if (status !== 200) return (response.resume(), status);
    const parser = new SseParser(this.lastEventId);
    this.response = response.setEncoding("utf8").on("data", (text: string) => {
      if (this.response !== response) return;
      for (const message of parser.push(text)) this.#take(message);
      this.lastEventId = parser.lastEventId;
    });
    return status;
  }

  saw(line: string): Promise<void> {
    return eventually(() => this.lines.includes(line));
  }

  /** What the node lists for the same query. */
  async listingAt(url: string): Promise<Listed[]> {
    const all: Listed[] = [];
    for (let after = ""; ;) {
      const reply = await ask(`${url}/kv?limit=1000&${this.query}${after}`);
      if (!reply.startsWith("200 ")) throw new Error(`the listing has failed: ${reply}`);
      const { entries, next } = JSON.parse(reply.slice("200 ".length)) as { entries: Listed[]; next: string | null };
      all.push(...entries);
      if (next === null) return all;
      after = `&after=${encodeURIComponent(next)}`;
    }
  }

  close(): void {
    this.response?.destroy();
    this.response = null;
  }

  #take(message: SseMessage): void {
    const { event } = message;
    const data = JSON.parse(message.data) as Listed;
    // A long run must not keep every value.
    this.messages.push(message.data.length > 4096 ? { ...message, data: JSON.stringify({ key: data.key }) } : message);
    if (event === "reset") this.#copy.clear();
    if (event === "reset" || event === "listed") this.isListed = event === "listed";
    if (event === "put") this.#copy.set(data.key, data);
    if (event === "delete" || event === "expire") this.#copy.delete(data.key);
  }
}
