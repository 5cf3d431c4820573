import { defer, firstValueFrom, Observable, share, Subject, takeUntil, tap } from "rxjs";
import type { NodeId, StreamItem } from "../../index.js";
import { Balancers } from "../../remote/watch/balancers.js";
import { followCluster, type Report, type View } from "../../remote/watch/follow-cluster.js";
import { type Discovery, NodeClient } from "../../remote/watch/node-client.js";
import { Refusal } from "../../remote/watch/refusal.js";
import { GivenIdentities } from "../../remote/watch/trusted-addresses.js";
import { fetchTables } from "./fetch-tables.js";
import { fetchTransitions } from "./fetch-transitions.js";
import { breaksTables } from "./ledger.js";
import { isOwnMachine, isSameServer } from "../../remote/watch/origins.js";
import type { Action, Inspect, Source, Update } from "./source.js";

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

/** Feeds the page from a real cluster, which it finds through the node that served the page. */
export class LiveSource implements Source {
  readonly updates = new Observable<Update>((subscriber) => {
    subscriber.add(this.#updates.subscribe(subscriber));
    subscriber.add(fetchTables(this.#needsTables, (node) => this.#clientOf(node)).subscribe(this.#updates));
    return followCluster({
      urls: [this.options.url],
      since: "start",
      balancers: this.#balancers,
      identities: this.#identities,
      ask: (url, node) => this.#discover(url, node),
      stream: ({ url, node }, lastEventId) => this.#client(url, node).events("since=start&metrics=true", lastEventId),
      mayUse: (node, url, members) =>
        node === this.#home ? url === this.options.url : this.#obstacleTo(node, url, members) === null,
    })
      .pipe(takeUntil(this.#reloads))
      .subscribe((report) => this.#take(report));
  }).pipe(share());
  readonly delayMs = 200;
  inspect: Inspect | undefined;

  readonly #updates = new Subject<Update>();
  readonly #needsTables = new Subject<NodeId>();
  readonly #balancers = new Balancers();
  readonly #identities = new GivenIdentities();
  readonly #inspect: Inspect = (wanted) => fetchTransitions(wanted, this.#view.answers, (node) => this.#clientOf(node));
  readonly #reloads = new Subject<void>();
  #view: View<Discovery> = { given: new Map(), members: {}, links: new Map(), positions: new Map(), answers: [] };
  /** The last update about the connection to each node. */
  readonly #statuses = new Map<NodeId, Update>();
  readonly #clockOffsetsMs = new Map<NodeId, number>();
  /**
   * A node keeps only some of its older events, and sends an `EventsMissed` item in place of the others. On the first
   * connection, that is normal for events up to the node's latest event, so the page ignores such items.
   */
  readonly #expectsGapsThrough = new Map<NodeId, number>();
  /** The latest event that each node had when its stream opened. */
  readonly #loadsThrough = new Map<NodeId, number>();
  #problems = new Map<string, string>();
  /** The node that has served the page. */
  #home: NodeId | null = null;
  /** The nodes whose latest events say that `#home` is not a member. */
  readonly #removalWitnesses = new Set<NodeId>();
  #homeUsesFetch = false;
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

  get isLoading(): boolean {
    const { links, positions } = this.#view;
    return [...links.values()].some(({ node, state, isConnected }) => {
      if (!isConnected || !isAnswer(state)) return false;
      const seq = Number(positions.get(node)?.split(":").at(-1) ?? 0);
      // The latest answer has a lower number if the node has restarted just before its stream opened.
      return seq < Math.min(this.#loadsThrough.get(node) ?? 0, state.seq);
    });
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
    const links = [...this.#view.links.values()].map(({ url, node }) => this.#client(url, node, token));
    const clients = [this.#client(this.options.url, undefined, token), ...links];
    const attempts = clients.map((client) => firstValueFrom(client.discover()));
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
    const { answers } = this.#view;
    const first = answers.find(({ node, leader }) => node === leader) ?? answers[0];
    if (first === undefined) throw new Error("no node answers; retry when the page is connected again");
    try {
      await this.#ask(first.node, path, body);
    } catch (error) {
      if (!(error instanceof Refusal) || error.leader === undefined || !this.#view.links.has(error.leader)) throw error;
      await this.#ask(error.leader, path, body);
    }
  }

  /** Never repeats a request, because a request without an answer may have taken effect. */
  async #ask(node: NodeId, path: string, body: object): Promise<void> {
    const link = this.#view.links.get(node);
    if (link === undefined || !isAnswer(link.state))
      throw new Error(`this page is not connected to ${node}; if the node is running, open its own dashboard`);
    try {
      await firstValueFrom(this.#client(link.url, node).post(path, body));
    } catch (cause) {
      if (cause instanceof Refusal) throw cause;
      throw new Error(`${(cause as Error).message}; the action may have taken effect, so check the events`, { cause });
    }
  }

  #discover(url: string, node?: NodeId): Observable<Discovery> {
    return defer(() => {
      const sentAtMs = this.now();
      return this.#client(url, node)
        .discover()
        .pipe(
          tap((answer) => {
            this.#home ??= answer.node; // the first answer comes from the page's own URL
            if (answer.node === this.#home) this.#homeUsesFetch = answer.usesFetch === true;
            this.#measureClock(answer, sentAtMs);
          }),
        );
    });
  }

  #take(report: Report<Discovery>): void {
    if (report.type === "view") return this.#reconcile(report.view);
    const { node } = report;
    switch (report.type) {
      case "connected":
        this.#expectsGapsThrough.set(node, this.#expectsGapsThrough.has(node) ? 0 : report.answer.seq);
        this.#loadsThrough.set(node, report.answer.seq);
        this.#needsTables.next(node);
        return this.#announce(node);
      case "disconnected": {
        if (this.#isOffLimits(node)) return; // that says nothing about its health
        if (report.error !== null && this.#view.positions.has(node)) this.#hasLostNode = true;
        const reason = report.error?.message ?? "the page can no longer use its address";
        const last = this.#statuses.get(node);
        if (last?.type === "disconnected" && last.reason === reason) return;
        return this.#setStatus({ type: "disconnected", node, reason });
      }
      case "items": {
        for (const item of report.items) this.#trackRemoval(node, item);
        const through = this.#expectsGapsThrough.get(node) ?? 0;
        const items = report.items.filter((item) => item.type !== "EventsMissed" || item.from > through);
        if (items.some(breaksTables)) this.#needsTables.next(node);
        return this.#updates.next({ type: "items", node, items });
      }
    }
  }

  /** Uses the nodes' latest answers to update the displayed problems and the visitor's access rights. */
  #reconcile(view: View<Discovery>): void {
    this.#view = view;
    const { given, members, links, answers } = view;
    if (this.#shouldReload()) {
      this.#reloads.next();
      return this.options.reload();
    }
    const problems = new Map<string, string>();
    const failure = this.#home === null ? given.get(this.options.url) : null;
    if (failure instanceof Error && !needsToken(failure))
      problems.set("home", `The members are unknown: ${failure.message}.`);
    for (const [node, url] of Object.entries(members)) {
      const isAtOwnUrl = node === this.#home || this.#balancers.has(this.options.url);
      const obstacle = isAtOwnUrl ? null : this.#obstacleTo(node, url, members);
      if (obstacle !== null) problems.set(...obstacle);
    }
    const hidden = Object.keys(members).filter((node) => this.#isOffLimits(node));
    if (hidden.length > 0)
      problems.set(
        "fetch",
        `This page may not look at ${hidden.join(", ")}: handlers that are mounted with the Fetch API answer no page from another port of localhost. To see all members, mount opsHandler with node:http, or set the option metadata.http of each peer to an address other than localhost or 127.0.0.1. In a running cluster, that takes: rxraft member set-address <id> <Raft address> --http <URL>`,
      );
    const advice = this.#adviceAfterRemoval();
    if (advice !== null) problems.set("removed", advice);
    this.#setProblems(problems);

    // While no node answers, the page keeps what it shows.
    if (answers.length > 0)
      this.inspect = answers.some(({ transitionsAfter }) => transitionsAfter !== undefined) ? this.#inspect : undefined;
    if (answers.length > 0) this.#setAccess(answers.some(({ access }) => access === "admin") ? "admin" : "read");
    else if (needsToken(failure) || [...links.values()].some(({ state }) => needsToken(state))) this.#setAccess("none");
  }

  /**
   * True if the node has never answered, and would refuse this page if it is mounted like the node that served the page.
   * A browser hides the difference between such a refusal and a node that is down.
   */
  #isOffLimits(node: NodeId): boolean {
    const { origin } = new URL(this.options.url);
    const link = this.#view.links.get(node);
    if (!this.#homeUsesFetch || !isOwnMachine(origin) || this.#view.positions.has(node)) return false;
    return link?.state instanceof Error && !(link.state instanceof Refusal) && new URL(link.url).origin !== origin;
  }

  /**
   * True if the page should reload itself. The browser lets the page connect only to the members in its content
   * security policy, and only a reload updates that policy. A reload clears the page's history, but the nodes then send
   * their buffered events again.
   */
  #shouldReload(): boolean {
    if (this.options.allowedOrigins === null) return Object.values(this.#view.members).some((url) => url !== null);
    if (this.#added === null || this.#hasLostNode) return false;
    const home = this.#view.answers.find(({ node }) => node === this.#home);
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
    const others = [...this.#view.links.values()].filter(({ node }) => node !== this.#home);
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

  /**
   * Returns the reason why the page can't stream a member's events; null if it can. A problem that affects several
   * members has a single key, so that it is shown only once.
   */
  #obstacleTo(node: NodeId, url: string | null, urls: Discovery["members"]): [key: string, text: string] | null {
    const members = Object.entries(urls);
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
    const living = [...this.#view.links.values()].filter(({ state }) => isAnswer(state));
    const advice = living.some((link) => link.node === this.#home)
      ? "reload the page."
      : `open ${living[0]?.url ?? url}/`;
    return [
      `policy ${node}`,
      `This page's security policy blocks ${node}, because its address was not known when the page loaded. To see the events of ${node}, ${advice}`,
    ];
  }

  #measureClock(answer: Discovery, sentAtMs: number): void {
    const { node } = answer;
    const offsetMs = this.#clockOffsetsMs.get(node) ?? 0;
    // Estimate the offset of the node's clock from the page's clock. The node read its clock at some point between the
    // request and the response, so the true offset lies between `leastMs` and `mostMs`. The extra 1 ms allows for
    // rounding.
    const leastMs = answer.wallTime - this.now() - 1;
    const mostMs = answer.wallTime - sentAtMs + 1;
    // `offsetMs` is the estimate from earlier polls. If it lies outside the range, move it to the nearer end.
    // The middle is a worse choice: after a slow response the range is wide, and its middle may be seconds off. But if
    // the estimate is further from the range than the range is wide, discard the estimate and use the middle.
    const nearestMs = Math.min(mostMs, Math.max(leastMs, offsetMs));
    const errorMs = Math.abs(nearestMs - offsetMs);
    this.#clockOffsetsMs.set(node, errorMs > mostMs - leastMs ? Math.round((leastMs + mostMs) / 2) : nearestMs);
    if (errorMs > 0 && this.#statuses.get(node)?.type === "connected") this.#announce(node);
  }

  #announce(node: NodeId): void {
    this.#setStatus({ type: "connected", node, clockOffsetMs: this.#clockOffsetsMs.get(node) ?? 0 });
  }

  #setStatus(status: Extract<Update, { type: "connected" | "disconnected" }>): void {
    this.#statuses.set(status.node, status);
    this.#updates.next(status);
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

  /** Null unless the node's events arrive. */
  #clientOf(node: NodeId): NodeClient | null {
    const link = this.#view.links.get(node);
    return link?.isConnected === true ? this.#client(link.url, node) : null;
  }

  #client(url: string, node?: NodeId, token?: string): NodeClient {
    const identities = url === this.options.url ? undefined : this.#identities;
    return new NodeClient(url, { node, balancers: this.#balancers, identities, token: () => token ?? this.#token });
  }
}

function isAnswer(state: Discovery | Error | null): state is Discovery {
  return state !== null && !(state instanceof Error);
}

function needsToken(state: unknown): boolean {
  return state instanceof Refusal && state.status === 401;
}
