import { once } from "node:events";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { Connection, type LinkCondition, OPEN } from "./connection.js";

const NOTHING = new Uint8Array();

/** The network between one remote store and the members: a proxy for each member, all with the same conditions. */
export class Uplink {
  /** The requests that have carried several queries. One whose bytes arrive in pieces may be overlooked. */
  queryBatches = 0;
  readonly #servers: Server[] = [];
  readonly #connections = new Set<Connection>();
  #requests = OPEN;
  #answers = OPEN;

  constructor(private readonly random: () => number) {}

  get urls(): string[] {
    return this.#servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  }

  /** Adds a URL. @param portOf is asked for each connection, so that the URL outlasts the replacement of its member. */
  async add(portOf: () => number): Promise<void> {
    const server = createServer({ noDelay: true }, (socket) => this.#connect(socket, portOf()));
    this.#servers.push(server);
    await once(server.listen(0, "127.0.0.1"), "listening");
  }

  set(requests: LinkCondition, answers: LinkCondition): void {
    this.#requests = requests;
    this.#answers = answers;
    for (const connection of this.#connections) {
      connection.there = requests;
      connection.back = answers;
    }
  }

  async close(): Promise<void> {
    const closed = this.#servers.map((server) => new Promise((resolve) => server.close(resolve)));
    for (const connection of this.#connections) connection.reset();
    await Promise.all(closed);
  }

  #connect(socket: Socket, port: number): void {
    const connection = new Connection(socket, {
      from: "a remote store",
      port,
      greeting: NOTHING,
      rest: NOTHING,
      there: this.#requests,
      back: this.#answers,
      random: this.random,
      onClosed: () => this.#connections.delete(connection),
    });
    this.#connections.add(connection);
    socket.on("data", (chunk: Buffer) => {
      const [, body = ""] = chunk.toString("latin1").split("\r\n\r\n");
      if (Buffer.from(body, "base64").includes("moreQueries")) this.queryBatches += 1;
    });
  }
}
