import {
  catchError,
  defer,
  filter,
  fromEvent,
  lastValueFrom,
  map,
  mergeMap,
  NEVER,
  type Observable,
  of,
  take,
  takeUntil,
  tap,
} from "rxjs";
import { printable } from "../base/printable.js";
import type { Configuration } from "../core/configuration.js";
import { ofNode } from "../core/entry.js";
import type { StreamItem } from "../events/buffer.js";
import { ESSENTIAL_EVENTS } from "../events/text.js";
import { httpOf } from "../ops/http/member-report.js";
import { type Answer, followCluster, type Report, type View } from "../remote/watch/follow-cluster.js";
import type { Batch } from "../remote/watch/node-client.js";
import { isDenial, Refusal } from "../remote/watch/refusal.js";
import { type ClientCommand, type ClientContext, printJson } from "./client-command.js";
import { AccessError, accessError, type ClusterClient, setAddressCommand } from "./cluster-client.js";
import { EventPrinter, isEssential } from "./event-line.js";
import { eventsOf } from "./event-tail.js";
import { metricsAt, PROBE_TIMEOUT_MS, type Survey, survey } from "./survey.js";
import { CliError, EXIT, interruptedExit } from "./terminal.js";

export const eventsCommand: ClientCommand = {
  name: "events",
  summary: "Follow the events of all nodes until Ctrl-C, even as nodes restart, join or leave.",
  options: ["node", "type", "all", "since", "count"],
  examples: [
    ["rxraft events", "the essential events of all nodes"],
    ["rxraft events --type NewLeader,LeadershipTransferEnded --since start", "past and new changes of the leader"],
    ["rxraft events --type LocksChanged,TablesCounted --node a", "who gets which lock, and the sizes of the tables"],
    ["rxraft events --node a --all --json", "every event of one node, as one JSON object per line"],
  ],
  run: async (context) => {
    const types = wantedTypes(context);
    const first = await survey(context.cluster);
    requireNodes(first, context);
    const interrupt = context.interrupt();
    const printer = new EventPrinter(context.terminal);
    const notes = new Notes(context, first);
    const end = new AbortController();
    const printed = follow(context, types, end.signal).pipe(
      tap((report) => notes.take(report)),
      mergeMap((report) => (report.type === "items" ? report.items.map((item) => [report.node, item] as const) : [])),
      filter(([, item]) => types !== ESSENTIAL_EVENTS || isEssential(item)),
      take(context.flags.count ?? Infinity),
      tap(([node, item]) => (context.flags.json === true ? printJson(context, item) : printer.item(node, item))),
      takeUntil(interrupt.aborted ? of(null) : fromEvent(interrupt, "abort")),
    );
    await lastValueFrom(printed, { defaultValue: null }).finally(() => end.abort());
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
  const reasons = [...found.errors].map(([endpoint, { reason }]) => `\n  ${printable(`${endpoint}: ${reason}`)}`);
  if (found.answers.size === 0)
    throw new CliError(
      `no node answers at ${cluster.endpoints.join(", ")}; give the HTTP address of a running node with --endpoint <host:port>${reasons.join("")}`,
      EXIT.unavailable,
    );
  const members = addressesIn(found.configuration);
  const missing = flags.node?.find((id) => !found.answers.has(id) && (ofNode(members, id) ?? null) === null);
  if (missing !== undefined)
    throw new CliError(`the HTTP address of node ${missing} is unknown; give it with --endpoint <host:port>`);
}

/** Streams the events of the nodes in --node. The other nodes are only asked for the members. */
function follow(context: ClientContext, types: readonly string[], end: AbortSignal): Observable<Report<Answer>> {
  const { cluster, flags } = context;
  const { credentials } = cluster.options.http;
  const query = types.length === 0 ? "" : `&type=${types.join(",")}`;
  const isWanted = ({ type }: StreamItem): boolean => type === "EventsMissed" || types.includes(type);
  return followCluster({
    urls: cluster.options.endpoints,
    since: flags.since ?? "now",
    isFiltered: true,
    balancers: cluster.named.balancers,
    ask: (endpoint, node) => defer(() => answerAt(endpoint, cluster, node)),
    stream: ({ node, url, since }, lastEventId, { runId, seq }) => {
      if (flags.node?.includes(node) === false) return NEVER;
      // A filtered stream may break before it has sent any id. It must still resume where it began.
      const position = lastEventId === "" && since === "now" ? `${runId}:${seq}` : lastEventId;
      const open = (selection: string): Observable<Batch> =>
        eventsOf(cluster.urlOf(url, ""), `since=${since}${selection}`, position, credentials, node);
      return open(query).pipe(
        catchError((error: unknown) => {
          if (!(error instanceof Refusal) || error.status !== 400 || query === "") throw error;
          // During a rolling upgrade, a node refuses the kinds that only this release has.
          return open("").pipe(map(({ items, id }) => ({ items: items.filter(isWanted), id })));
        }),
      );
    },
    pause: (ms) => context.pause(ms, end),
  });
}

/** Reads the metrics, because `/discovery.json` lacks the `runId`. */
async function answerAt(
  endpoint: string,
  cluster: ClusterClient,
  wanted?: string,
): Promise<Answer & { runId: string }> {
  const { nodeId: node, runId, seq, term, membership } = await metricsAt(endpoint, cluster, wanted);
  const identity = await cluster.learned.identityAt(endpoint, PROBE_TIMEOUT_MS);
  const { effective, effectiveIndex } = membership;
  return { node, ...identity, runId, seq, term, membershipIndex: effectiveIndex, members: addressesIn(effective) };
}

function addressesIn(configuration: Configuration | null): Answer["members"] {
  return Object.fromEntries(Object.entries(configuration?.nodes ?? {}).map(([id, info]) => [id, httpOf(info)]));
}

/** Tells the user about lost connections, and about nodes that join, move or leave. */
class Notes {
  #members: Answer["members"];
  /** The nodes that are followed, each with true unless its connection is lost. */
  readonly #isReachable = new Map<string, boolean>();
  /** Members without a known HTTP address. */
  readonly #unknown = new Set<string>();

  constructor(
    private readonly context: ClientContext,
    first: Survey,
  ) {
    this.#members = addressesIn(first.configuration);
    for (const id of first.answers.keys()) this.#isReachable.set(id, true);
    for (const [id, http] of Object.entries(this.#members)) {
      if (http !== null) this.#isReachable.set(id, true);
      else if (!first.answers.has(id)) this.#noteUnknown(id);
    }
  }

  /** @throws {AccessError} when a node denies access. */
  take(report: Report<Answer>): void {
    if (report.type === "view") return this.#compare(report.view);
    const { node } = report;
    const wasReachable = this.#isReachable.get(node);
    if (report.type === "connected") {
      if (wasReachable === false) this.#note(node, `connected to ${node} again`);
      this.#isReachable.set(node, true);
    }
    if (report.type !== "disconnected" || report.error === null || !this.#isWanted(node)) return;
    if (report.error instanceof AccessError) throw report.error;
    if (isDenial(report.error)) throw accessError(report.error.status, printable(report.error.message));
    if (!Object.hasOwn(this.#members, node)) return void this.#isReachable.delete(node);
    if (wasReachable === true)
      this.#note(node, `lost the connection to ${node}: ${printable(report.error.message)}; trying again`);
    this.#isReachable.set(node, false);
  }

  #compare({ members, links, given }: View<Answer>): void {
    // Until every endpoint has had its turn, the members may come from a node that lags behind.
    const isFirstRound = this.context.cluster.options.endpoints.some((endpoint) => !given.has(endpoint));
    if (isFirstRound || Object.keys(members).length === 0) return;
    for (const [id, http] of Object.entries(members)) {
      const old = ofNode(this.#members, id);
      if (!links.has(id)) this.#noteUnknown(id);
      else if (!this.#isReachable.has(id)) {
        this.#note(id, `${id} joined the cluster; following it at ${http ?? "its old address"}`);
        this.#isReachable.set(id, true);
        this.#unknown.delete(id);
      } else if (old === undefined) this.#note(id, `${id} joined the cluster`);
      else if (http !== null && http !== old) this.#note(id, `${id} is at ${http} now`);
    }
    for (const id of Object.keys(this.#members)) {
      const isReachable = this.#isReachable.get(id);
      if (Object.hasOwn(members, id) || isReachable === undefined) continue;
      this.#note(id, `${id} left the cluster; ${isReachable ? "following it until it stops" : "it does not answer"}`);
      if (!isReachable) this.#isReachable.delete(id);
    }
    this.#members = members;
  }

  #noteUnknown(id: string): void {
    if (this.#unknown.has(id)) return;
    this.#unknown.add(id);
    this.#note(
      id,
      `can't follow ${id}: its HTTP address is unknown; add it to the configuration: ${setAddressCommand(id)}`,
    );
  }

  #note(id: string, text: string): void {
    if (this.#isWanted(id)) this.context.notes.line(text);
  }

  #isWanted(id: string): boolean {
    return this.context.flags.node?.includes(id) ?? true;
  }
}
