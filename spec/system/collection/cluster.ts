import { rmSync } from "node:fs";
import { join } from "node:path";
import { Subscription } from "rxjs";
import { type CallOptions, waitFor } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { releasePorts, reservePorts } from "../../support/ports.js";
import type { Kind, Member } from "./kinds.js";
import { Things } from "./things.js";

export const PATIENT = { timeoutMs: 60_000 };

/** Members with default options: files, TCP and threads. It keeps nothing of a member that has stopped. */
export class Cluster {
  readonly things = new Things();
  readonly atEnd = new Subscription();
  readonly #root = temporaryDirectory();
  readonly #members = new Map<string, Member>();
  #writes = 0;

  static async of(kind: Kind, ids = ["a"]): Promise<Cluster> {
    const ports = await reservePorts(ids.length);
    const cluster = new Cluster(kind, Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${ports[at]}`])));
    await Promise.all(ids.map((id) => cluster.start(id)));
    await cluster.write();
    return cluster;
  }

  private constructor(
    private readonly kind: Kind,
    private readonly peers: Record<string, string>,
  ) {}

  member(id = "a"): Member {
    return defined(this.#members.get(id));
  }

  async start(id = "a", { isMigrated = false } = {}): Promise<void> {
    const node = { id, peers: this.peers, dataDir: join(this.#root, id) };
    this.#members.set(id, await this.kind.open(node, this.things, isMigrated));
  }

  async stop(id = "a"): Promise<void> {
    await this.member(id).stop();
    this.#members.delete(id);
  }

  async write(
    id = "a",
    { text = `text ${++this.#writes}`, ...options }: CallOptions & { text?: string } = {},
  ): Promise<void> {
    const { things } = this;
    await waitFor(this.member(id).node, ({ leaderId }) => leaderId !== null, PATIENT);
    things.note("result", await this.member(id).write(things.note("action", { text }), { ...PATIENT, ...options }));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.atEnd.unsubscribe();
    await Promise.all([...this.#members.keys()].map((id) => this.stop(id)));
    this.things[Symbol.dispose]();
    rmSync(this.#root, { recursive: true });
    releasePorts();
  }
}
