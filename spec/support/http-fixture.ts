import { connect, type Socket } from "node:net";
import { type HttpCall, HttpClient, type HttpReply } from "../../lib/cli/http-client.js";
import { type HttpLimits, HttpService } from "../../lib/cli/kv-service/http.js";
import { Quota } from "../../lib/cli/kv-service/quota.js";
import { FakeKvNode } from "./fake-kv-node.js";

/** The HTTP service with a fake node, on a free port, and clients for it. */
export class HttpFixture {
  readonly node: FakeKvNode;
  readonly errors: unknown[] = [];
  readonly client = new HttpClient(16, 600_000);
  readonly service: HttpService;
  #port = 0;
  #sockets: RawClient[] = [];

  private constructor(limits: Partial<HttpLimits>, id: string, quotaBytes?: number) {
    this.node = new FakeKvNode(id);
    this.service = new HttpService(this.node, {
      limits,
      machine: this.node.machine,
      quota: new Quota(this.node.machine, quotaBytes),
      allowedHosts: ["x"],
      onError: (error) => this.errors.push(error),
    });
  }

  static async open(limits: Partial<HttpLimits> = {}, id = "a", quotaBytes?: number): Promise<HttpFixture> {
    const fixture = new HttpFixture(limits, id, quotaBytes);
    await fixture.node.start();
    fixture.#port = (await fixture.service.listen("127.0.0.1", 0)).port;
    return fixture;
  }

  send(method: string, path: string, call?: HttpCall): Promise<HttpReply> {
    return this.client.send(method, this.url(path), call);
  }

  url(path: string): string {
    return `http://127.0.0.1:${this.#port}${path}`;
  }

  async json(path: string): Promise<unknown> {
    return JSON.parse((await this.send("GET", path)).body.toString());
  }

  /** Opens a socket and sends this text. */
  raw(text: string): RawClient {
    const client = new RawClient(connect(this.#port, "127.0.0.1"));
    this.#sockets.push(client);
    client.socket.write(text);
    return client;
  }

  async close(): Promise<void> {
    this.client.close();
    for (const { socket } of this.#sockets) socket.destroy();
    await this.service.close(5000);
  }
}

export class RawClient {
  received = "";
  #listeners: (() => void)[] = [];
  isClosed = false;

  constructor(readonly socket: Socket) {
    socket.setEncoding("utf8");
    const wake = (): void => this.#listeners.forEach((listener) => listener());
    socket.on("data", (text: string) => {
      this.received += text;
      wake();
    });
    socket.on("error", () => undefined);
    socket.on("close", () => {
      this.isClosed = true;
      wake();
    });
  }

  /** Resolves once the received data contains this text. */
  async saw(text: string): Promise<void> {
    await this.until(() => this.received.includes(text), `to receive ${JSON.stringify(text)}`);
  }

  async closed(): Promise<string> {
    await this.until(() => this.isClosed, "to be closed", true);
    return this.received;
  }

  until(isTrue: () => boolean, what: string, mayBeClosed = false): Promise<void> {
    return new Promise((resolve, reject) => {
      const check = (): void => {
        if (isTrue()) resolve();
        else if (this.isClosed && !mayBeClosed)
          reject(new Error(`closed while waiting ${what}; received: ${this.received}`));
      };
      this.#listeners.push(check);
      check();
    });
  }
}

/** The status and the error of a refused request. */
export function refusal(reply: HttpReply): { status: number; code: string; message: string } {
  const { error } = JSON.parse(reply.body.toString()) as { error: { code: string; message: string } };
  return { status: reply.status, ...error };
}
