import {
  defer,
  firstValueFrom,
  merge,
  Observable,
  repeat,
  retry,
  share,
  Subject,
  Subscription,
  switchMap,
  tap,
  timer,
} from "rxjs";
import type { NodeId, StreamItem } from "../index.js";
import { type Discovery, NodeClient, Refusal, SILENCE_MS } from "./node-client.js";
import { isOwnMachine, isSameServer } from "./origins.js";
import type { Action, Source, Update } from "./source.js";

export interface LiveSourceOptions {
  /** The URL of the handler that has served the page, without a slash at its end. */
  readonly url: string;
  /**
   * The origins that the page's content security policy lets it connect to, besides its own origin. Null if the node
   * that served the page knew no member's HTTP address at that time.
   */
  readonly allowedOrigins: readonly string[] | null;
  /** Reloads the page, so that its content security policy lists the current members. */
  readonly reload: () => void;
  /** Stores the access token, so that it survives a reload. */
  readonly storage: Pick<Storage, "getItem" | "setItem"> | null;
}

/** The pause between polls of a node's `/discovery.json`. Also the pause before reconnecting. */
const POLL_MS = 1000;

/** The connection to one node. */
interface Link {
  readonly node: NodeId;
  readonly url: string;
  readonly subscription: Subscription;
  /** The node's last answer or the last error; null before the first attempt has ended. */
  state: Discovery | Error | null;
  clockOffsetMs: number;
  /** The last update about this connection. */
  status: Update | null;
}

/**
 * Feeds the page from a real cluster. It gets the list of members from the node that served the page, then streams the
 * events of each member. It also polls each member to detect membership changes, clock offsets and stalled streams.
 */
export class LiveSource implements Source {
  readonly updates = new Observable<Update>((subscriber) => {
    subscriber.add(this.#updates.subscribe(subscriber));
    subscriber.add(this.#findHome());
    return () => this.#links.forEach((link) => this.#unlink(link));
  }).pipe(share());
  readonly delayMs = 200;

  readonly #updates = new Subject<Update>();
  readonly #links = new Map<NodeId, Link>();
  /**
   * The id of each node's last event, as `runId:seq`. It is kept outside `Link`, so that the stream can resume after a
   * member changes its address or is added again.
   */
  readonly #positions = new Map<NodeId, string>();
  #problems = new Map<string, string>();
  /** The node that has served the page. */
  #home: NodeId | null = null;
  /** The nodes whose latest events say that `#home` is not a member. */
  readonly #removalWitnesses = new Set<NodeId>();
  #members: Discovery["members"] = {};
  #access: "none" | "read" | "admin" | null = null;
  #token: string | null;
  /** The last member that the visitor has added. */
  #added: NodeId | null = null;
  /**
   * True once the page has lost the connection to a node. The page may then hold the only copy of that node's events,
   * and a reload would erase them. So `#shouldReload` no longer reloads the page for a newly added member.
   */
  #hasLostNode = false;

  constructor(private readonly options: LiveSourceOptions) {
    this.#token = options.storage?.getItem(this.#tokenKey) ?? null;
  }

  now(): number {
    return Date.now();
  }

  async perform(action: Action): Promise<string> {
    if (action.type === "signIn") return this.#signIn(action.token.trim());
    const { node } = action;
    switch (action.type) {
      case "transfer":
        await this.#askLeader("/transfer", { to: node });
        return `${node} leads now.`;
      case "stepDown":
        await this.#ask(node, "/step-down", {});
        return `${node} has stepped down.`;
      case "pause":
        await this.#ask(node, "/elections", { paused: true });
        return `${node} will start an election only if no other node wins one.`;
      case "resume":
        await this.#ask(node, "/elections", { paused: false });
        return `${node} may start elections again.`;
      case "snapshot":
        await this.#ask(node, "/snapshot", {});
        return `${node} has saved a snapshot.`;
      case "remove":
        await this.#askLeader("/members", { remove: [node] });
        return `${node} is no longer a member.`;
      case "add": {
        const { address, http = "", isLearner } = action;
        const member = { address, autoPromote: !isLearner, ...(http !== "" && { metadata: { http } }) };
        await this.#askLeader("/members", { add: { [node]: member } });
        this.#added = node;
        return `${node} was added as a learner.${isLearner ? "" : " It becomes a voter once it has caught up."}`;
      }
    }
  }

  async #signIn(token: string): Promise<string> {
    if (!/^[!-~]+$/.test(token)) throw new Error("a token has only ASCII characters and no spaces; check the token");
    const urls = new Set([this.options.url, ...[...this.#links.values()].map(({ url }) => url)]);
    const attempts = [...urls].map((url) => firstValueFrom(new NodeClient(url, token).discover()));
    const { access } = await Promise.any(attempts).catch((failure: unknown) => {
      const errors = (failure as AggregateError).errors as [Error, ...Error[]];
      throw errors.find((error) => error instanceof Refusal) ?? errors[0];
    });
    this.#token = token;
    this.options.storage?.setItem(this.#tokenKey, token);
    return `Signed in with the role ${access}.`;
  }

  get #tokenKey(): string {
    return `rxraft token ${this.options.url}`;
  }

  async #askLeader(path: string, body: object): Promise<void> {
    const answers = this.#answers();
    const first = answers.find(({ node, leader }) => node === leader) ?? answers[0];
    if (first === undefined) throw new Error("no node answers; retry when the page is connected again");
    try {
      await this.#ask(first.node, path, body);
    } catch (error) {
      if (!(error instanceof Refusal) || error.leader === undefined || !this.#links.has(error.leader)) throw error;
      await this.#ask(error.leader, path, body);
    }
  }

  /** Never repeats a request, because a request without an answer may have taken effect. */
  async #ask(node: NodeId, path: string, body: object): Promise<void> {
    const link = this.#links.get(node);
    if (link === undefined || !isAnswer(link.state))
      throw new Error(`this page is not connected to ${node}; if the node is running, open its own dashboard`);
    try {
      await firstValueFrom(this.#client(link.url).post(path, body));
    } catch (cause) {
      if (cause instanceof Refusal) throw cause;
      throw new Error(`${(cause as Error).message}; the action may have taken effect, so check the events`, { cause });
    }
  }

  #findHome(): Subscription {
    const { url } = this.options;
    const explain = (error: Error): void => {
      if (needsToken(error)) this.#setAccess("none");
      this.#setProblems(new Map(needsToken(error) ? [] : [["home", `The members are unknown: ${error.message}.`]]));
    };
    return defer(() => this.#client(url).discover())
      .pipe(tap({ error: explain }), retry({ delay: POLL_MS }))
      .subscribe(({ node, members }) => {
        this.#home = node;
        this.#members = members;
        this.#reconcile();
      });
  }

  /** Uses the nodes' latest answers to update the links, the displayed problems and the visitor's access rights. */
  #reconcile(): void {
    const answers = this.#answers();
    this.#members = answers[0]?.members ?? this.#members;
    if (this.#shouldReload()) {
      for (const link of this.#links.values()) link.subscription.unsubscribe();
      return this.options.reload();
    }
    const urls = new Map(Object.entries(this.#members));
    if (this.#home !== null) urls.set(this.#home, this.options.url);

    const problems = new Map<string, string>();
    for (const [node, url] of urls) {
      const link = this.#links.get(node);
      const obstacle = this.#obstacleTo(node, url);
      if (obstacle !== null) problems.set(...obstacle);
      if (link !== undefined && (obstacle !== null || link.url !== url)) this.#unlink(link);
      if (url !== null && obstacle === null && !this.#links.has(node)) this.#link(node, url);
    }
    // To show a removed member's last events, the page streams from it until the connection fails.
    for (const link of this.#links.values())
      if (!urls.has(link.node) && link.state instanceof Error) this.#unlink(link);
    const advice = this.#adviceAfterRemoval();
    if (advice !== null) problems.set("removed", advice);
    this.#setProblems(problems);

    if (answers.length > 0) this.#setAccess(answers.some(({ access }) => access === "admin") ? "admin" : "read");
    else if ([...this.#links.values()].some(({ state }) => needsToken(state))) this.#setAccess("none");
  }

  /**
   * True if the page should reload itself. The browser lets the page connect only to the members in its content
   * security policy, and only a reload updates that policy. A reload clears the page's history, but the nodes then send
   * their buffered events again.
   */
  #shouldReload(): boolean {
    if (this.options.allowedOrigins === null) return Object.values(this.#members).some((url) => url !== null);
    if (this.#added === null || this.#hasLostNode) return false;
    const home = this.#answers().find(({ node }) => node === this.#home);
    return home?.members[this.#added] !== undefined && this.#problems.has(`policy ${this.#added}`);
  }

  /**
   * Returns a text that tells the visitor where to go, if the node that served the page was removed from the cluster
   * and the connections to all other nodes have failed. Returns null otherwise.
   *
   * The removal is detected from events (see `#trackRemoval`), because polling may never reveal it. The remaining
   * members refuse requests from this page, and a removed follower still lists itself as a member.
   */
  #adviceAfterRemoval(): string | null {
    if (this.#home === null || this.#removalWitnesses.size === 0) return null;
    const others = [...this.#links.values()].filter(({ node }) => node !== this.#home);
    if (others.length === 0 || !others.every(({ state }) => state instanceof Error)) return null;
    const urls = others.map(({ url }) => `${url}/`).join(" or ");
    return `${this.#home} was removed from the cluster, so the members no longer answer its page. To see all members, open ${urls}`;
  }

  #trackRemoval(node: NodeId, item: StreamItem): void {
    if (this.#home === null) return;
    let isRemoved: boolean;
    if (node === this.#home) {
      if (item.type !== "RemovedFromCluster" && item.type !== "NewLeader") return;
      isRemoved = item.type === "RemovedFromCluster"; // a node that is added again learns of a leader
    } else {
      if (item.type !== "MembershipAppended" && item.type !== "MembershipReverted") return;
      isRemoved = !Object.hasOwn(item.configuration.nodes, this.#home);
    }
    if (isRemoved) this.#removalWitnesses.add(node);
    else this.#removalWitnesses.delete(node);
  }

  /** The last answers of the connected nodes. The answer with the most recent membership comes first. */
  #answers(): Discovery[] {
    const answers = [...this.#links.values()].map(({ state }) => state).filter(isAnswer);
    return answers.sort((a, b) => b.term - a.term || b.membershipIndex - a.membershipIndex);
  }

  /**
   * Returns the reason why the page can't stream a member's events; null if it can. A problem that affects several
   * members has a single key, so that it is shown only once.
   */
  #obstacleTo(node: NodeId, url: string | null): [key: string, text: string] | null {
    const members = Object.entries(this.#members);
    if (url === null) {
      const names = members.flatMap(([id, each]) => (each === null ? id : [])).join(", ");
      return [
        "no address",
        `The page can't follow all members, because no HTTP address is known for ${names}. In a new cluster, give each peer metadata: { http: "http://host:port/path" }. To fix the running cluster, run the following for each member without an HTTP address: rxraft member set-address <id> <Raft address> --http <URL>`,
      ];
    }
    const own = new URL(this.options.url);
    const { origin, protocol, hostname } = new URL(url);
    if (origin === own.origin) return null;
    if (!members.some(([, each]) => each !== null && isSameServer(new URL(each).origin, own.origin)))
      return [
        "origin",
        `The other members don't answer this page, because ${own.origin} is not the HTTP address of any member. This happens behind a port-forward or a proxy, and after a member is removed. To see all members, open ${url}/`,
      ];
    if (isOwnMachine(origin) && !isOwnMachine(own.origin))
      return [
        `member ${node}`,
        `The page can't follow ${node}, because ${url} leads to your own machine. Give ${node} an HTTP address that other machines can reach.`,
      ];
    if (own.protocol === "https:" && protocol === "http:")
      return [`member ${node}`, `A page with HTTPS can't follow ${node} at ${url}. Give ${node} an https:// address.`];
    if (this.options.allowedOrigins?.includes(origin) === true) return null;
    if (/[^a-z\d.-]/.test(hostname))
      return [
        `member ${node}`,
        `The page can't follow ${node}, because a content security policy can't list ${hostname}. Give ${node} an IPv4 address, or a host name of letters, digits and hyphens.`,
      ];
    const living = [...this.#links.values()].filter(({ state }) => isAnswer(state));
    const advice = living.some((link) => link.node === this.#home)
      ? "reload the page."
      : `open ${living[0]?.url ?? url}/`;
    return [
      `policy ${node}`,
      `This page's security policy blocks ${node}, because its address was not known when the page loaded. To see the events of ${node}, ${advice}`,
    ];
  }

  #link(node: NodeId, url: string): void {
    const link: Link = { node, url, subscription: new Subscription(), state: null, clockOffsetMs: 0, status: null };
    this.#links.set(node, link);
    const session = this.#poll(link).pipe(
      switchMap(({ seq }) => this.#follow(link, seq)),
      tap({ error: (error: Error) => this.#noteLoss(link, error) }),
      retry({ delay: POLL_MS }),
    );
    link.subscription.add(session.subscribe());
  }

  #unlink({ node, subscription, state }: Link): void {
    subscription.unsubscribe();
    this.#links.delete(node);
    if (isAnswer(state))
      this.#updates.next({ type: "disconnected", node, reason: "the page can no longer use its address" });
  }

  /** Publishes the node's events and keeps polling, until the stream or a poll fails. */
  #follow(link: Link, lastSeq: number): Observable<unknown> {
    const { node, url } = link;
    // A node keeps only some of its older events, and sends an `EventsMissed` item in place of the others. On the first
    // connection, that is normal for events up to the node's latest event (`lastSeq`), so the page ignores such items.
    const expectsGapsThrough = this.#positions.has(node) ? 0 : lastSeq;
    const isNews = (item: StreamItem): boolean => item.type !== "EventsMissed" || item.from > expectsGapsThrough;
    let silentPolls = 0;
    const events = this.#client(url)
      .events(this.#positions.get(node) ?? "")
      .pipe(
        tap(({ items, id }) => {
          for (const item of items) if (item.type !== "EventsMissed") requireNode(link, nodeOf(item));
          silentPolls = 0;
          if (link.status?.type !== "connected") this.#announce(link);
          if (items.length === 0) return;
          this.#positions.set(node, id);
          for (const item of items) this.#trackRemoval(node, item);
          this.#updates.next({ type: "items", node, items: items.filter(isNews) });
        }),
      );
    // Detect a stalled stream. Silence alone proves nothing, because an idle node has no events. So each poll asks for
    // the number of the node's latest event (`seq`), and counts as silent only if the stream is not at that event.
    const polls = timer(POLL_MS).pipe(
      switchMap(() => this.#poll(link)),
      tap(({ seq }) => {
        if (this.#positions.get(node)?.endsWith(`:${seq}`) !== true) silentPolls += 1;
        if (silentPolls * POLL_MS > SILENCE_MS)
          throw new Error(`${url} answers, but its events don't arrive; a proxy may be buffering them`);
      }),
      repeat(),
    );
    return merge(events, polls);
  }

  #poll(link: Link): Observable<Discovery> {
    return defer(() => {
      const sentAtMs = this.now();
      return this.#client(link.url)
        .discover()
        .pipe(tap((answer) => this.#noteAnswer(link, answer, sentAtMs)));
    });
  }

  #noteAnswer(link: Link, answer: Discovery, sentAtMs: number): void {
    requireNode(link, answer.node);
    // Estimate the offset of the node's clock from the page's clock. The node read its clock at some point between the
    // request and the response, so the true offset lies between `leastMs` and `mostMs`. The extra 1 ms allows for
    // rounding.
    const leastMs = answer.wallTime - this.now() - 1;
    const mostMs = answer.wallTime - sentAtMs + 1;
    // `link.clockOffsetMs` is the estimate from earlier polls. If it lies outside the range, move it to the nearer end.
    // The middle is a worse choice: after a slow response the range is wide, and its middle may be seconds off. But if
    // the estimate is further from the range than the range is wide, discard the estimate and use the middle.
    const nearestMs = Math.min(mostMs, Math.max(leastMs, link.clockOffsetMs));
    const errorMs = Math.abs(nearestMs - link.clockOffsetMs);
    link.clockOffsetMs = errorMs > mostMs - leastMs ? Math.round((leastMs + mostMs) / 2) : nearestMs;
    if (errorMs > 0 && link.status?.type === "connected") this.#announce(link);
    link.state = answer;
    this.#reconcile();
  }

  #announce(link: Link): void {
    link.status = { type: "connected", node: link.node, clockOffsetMs: link.clockOffsetMs };
    this.#updates.next(link.status);
  }

  #noteLoss(link: Link, error: Error): void {
    if (this.#positions.has(link.node)) this.#hasLostNode = true;
    if (link.status?.type !== "disconnected" || link.status.reason !== error.message) {
      link.status = { type: "disconnected", node: link.node, reason: error.message };
      this.#updates.next(link.status);
    }
    link.state = error;
    this.#reconcile();
  }

  #setAccess(role: "none" | "read" | "admin"): void {
    if (role !== this.#access) this.#updates.next({ type: "access", role });
    this.#access = role;
  }

  #setProblems(problems: Map<string, string>): void {
    for (const key of new Set([...this.#problems.keys(), ...problems.keys()]))
      if (problems.get(key) !== this.#problems.get(key))
        this.#updates.next({ type: "problem", key, text: problems.get(key) ?? null });
    this.#problems = problems;
  }

  #client(url: string): NodeClient {
    return new NodeClient(url, this.#token);
  }
}

function isAnswer(state: Link["state"]): state is Discovery {
  return state !== null && !(state instanceof Error);
}

function needsToken(state: Link["state"]): boolean {
  return state instanceof Refusal && state.status === 401;
}

function nodeOf(item: Exclude<StreamItem, { type: "EventsMissed" }>): NodeId {
  return item.type === "CurrentState" ? item.metrics.nodeId : item.nodeId;
}

function requireNode({ node, url }: Link, sender: NodeId): void {
  if (sender !== node)
    throw new Error(
      `${sender} answers at ${url} instead of ${node}; use each member's own address, not a load balancer`,
    );
}
