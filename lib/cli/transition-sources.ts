import { printable } from "../base/printable.js";
import { positionOf } from "../ops/http/inspect/history.js";
import { byReach } from "../remote/watch/inspection.js";
import { type Discovery, isDiscovery } from "../remote/watch/node-client.js";
import type { ClientContext } from "./client-command.js";
import { jsonOf, refusalError } from "./cluster-client.js";
import type { HttpCall, HttpReply } from "./http-client.js";
import { shortMessageOf } from "./terminal.js";

/** A frozen member delays the choice by this much. */
const ANSWER_MS = 2_000;

interface Source extends Discovery {
  readonly endpoint: string;
}

/** Chooses the member from which `rxraft transitions` reads. A restarted member has only the latest transitions. */
export class TransitionSources {
  /** The members that have served the stream since it has last advanced, the latest last. */
  #tried: readonly string[] = [];
  /** The member whose stream has advanced, and then ended. It is asked again only for what the others lack. */
  #previous: string | undefined;
  #lastEventId = "";

  constructor(
    private readonly context: ClientContext,
    private readonly path: string,
  ) {}

  /** @throws {CliError} like `ClusterClient.anyNode`. */
  async open(call: HttpCall, lastEventId: string): Promise<HttpReply> {
    const { cluster, flags, notes } = this.context;
    const isFirst = lastEventId === "";
    if (isFirst && flags.since !== "start") return cluster.anyNode("GET", this.path, call);
    if (lastEventId !== this.#lastEventId) [this.#previous, this.#tried] = [this.#tried.at(-1), []];
    this.#lastEventId = lastEventId;

    const sources = await this.#discover();
    for (const source of this.#ranked(sources)) {
      const reply = await this.#openAt(source, call);
      if (reply === null) continue;
      this.#tried = [...this.#tried.filter((node) => node !== source.node), source.node];
      if (isFirst && reply.stream !== undefined) notes.line(printable(reachOf(source, unheardOf(sources))));
      return reply;
    }
    // This waits longer, and says why no member answers.
    const reply = await cluster.anyNode("GET", this.path, call);
    if (isFirst && reply.stream !== undefined)
      notes.line("can't tell how far back this member's actions reach; another may keep earlier ones");
    return reply;
  }

  /** Asks all known endpoints. Seeks the other members behind the given ones, because each may be a load balancer. */
  async #discover(): Promise<Source[]> {
    const { cluster } = this.context;
    const direct = await fulfilled(cluster.endpoints.map((endpoint) => this.#ask(endpoint)));
    const given = direct.filter(({ endpoint }) => cluster.options.endpoints.includes(endpoint));
    const searches = unheardOf(direct).flatMap((node) => given.map(({ endpoint }) => this.#ask(endpoint, node)));
    return [...direct, ...(await fulfilled(searches))];
  }

  async #ask(endpoint: string, node?: string): Promise<Source> {
    const { learned, named } = this.context.cluster;
    await learned.check(endpoint, ANSWER_MS);
    const reply = await named.send(endpoint, "GET", "/discovery.json", { node, timeoutMs: ANSWER_MS });
    const answer = jsonOf(reply);
    if (!isDiscovery(answer)) throw refusalError(reply);
    return { ...answer, endpoint };
  }

  /** A member without a leader is worth asking only for transitions that the others lack. It then ends its stream. */
  #ranked(sources: readonly Source[]): Source[] {
    const index = positionOf(this.#lastEventId)?.index ?? 0;
    const gapOf = ({ transitionsAfter = 0 }: Source): number => Math.max(0, transitionsAfter - index);
    return sources
      .filter(({ transitionsAfter }) => transitionsAfter !== undefined)
      .sort(
        (a, b) =>
          this.#tried.indexOf(a.node) - this.#tried.indexOf(b.node) ||
          gapOf(a) - gapOf(b) ||
          Number(a.node === this.#previous) - Number(b.node === this.#previous) ||
          Number(a.leader === null) - Number(b.leader === null) ||
          byReach(a, b),
      );
  }

  /** Null if the member fails. */
  async #openAt({ endpoint, node }: Source, call: HttpCall): Promise<HttpReply | null> {
    const { cluster, notes } = this.context;
    try {
      const reply = await cluster.named.send(endpoint, "GET", this.path, { ...call, node, timeoutMs: ANSWER_MS });
      if (reply.status >= 500) throw refusalError(reply);
      return reply;
    } catch (error) {
      notes.line(printable(`can't read the actions of ${node}: ${shortMessageOf(error)}`));
      return null;
    }
  }
}

function reachOf({ node, transitionsAfter = 0 }: Source, unheard: readonly string[]): string {
  if (transitionsAfter === 0) return `reading from ${node}, which keeps all actions`;
  const reach = `reading from ${node}, which keeps the actions after entry ${transitionsAfter}`;
  return unheard.length === 0 ? reach : `${reach}; can't ask ${unheard.join(", ")} for earlier ones`;
}

/** The members that have not answered. */
function unheardOf(sources: readonly Source[]): string[] {
  const all = new Set(sources.flatMap(({ members }) => Object.keys(members)));
  return [...all].filter((id) => !sources.some(({ node }) => node === id));
}

async function fulfilled<T>(promises: readonly Promise<T>[]): Promise<T[]> {
  return (await Promise.allSettled(promises)).flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
}
