import {
  catchError,
  defer,
  EMPTY,
  filter,
  merge,
  Observable,
  type ObservableInput,
  of,
  repeat,
  retry,
  type Subscriber,
  Subscription,
  switchMap,
  take,
  tap,
  throwError,
  throwIfEmpty,
  timer,
} from "rxjs";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { StreamItem } from "../../events/buffer.js";
import type { Balancers } from "./balancers.js";
import { EarlierReleaseError } from "./earlier-release.js";
import { GivenIdentities, type Identity, StrangerError } from "./trusted-addresses.js";
import { type Batch, type Discovery, SILENCE_MS } from "./node-client.js";

/**
 * Finds the members of a cluster, and streams the events of each until the subscriber leaves. It asks every node for
 * the members once a second, and resumes a lost stream after its last event. It never completes and never fails: the
 * subscriber decides which problems are final.
 */
export function followCluster<A extends Answer>(options: FollowOptions<A>): Observable<Report<A>> {
  return new Observable((subscriber) => new Follower(options, subscriber).start());
}

/** What a node says about itself and the members. */
export type Answer = Pick<Discovery, "node" | "seq" | "term" | "membershipIndex" | "members" | keyof Identity>;
export type Since = "start" | "now";

export interface FollowOptions<A extends Answer> {
  /** The URLs of some nodes. A node that has answered at one of them is followed even if it is not a member. */
  readonly urls: readonly string[];
  /** Where the streams of the first members begin. A member that joins later is followed from its start. */
  readonly since: Since;
  /** Shared with `ask` and `stream`. A given URL that turns out to be a load balancer is tried for every member. */
  readonly balancers: Balancers;
  /** Gets what the given URLs say. Share it with `ask` and `stream` if they send a token. */
  readonly identities?: GivenIdentities;
  readonly ask: (url: string, node?: NodeId) => Observable<A>;
  readonly stream: (link: Readonly<Link<A>>, lastEventId: string, answer: A) => Observable<Batch>;
  /** True if a stream may leave events out. The polls never end such a stream, so it needs a timeout of its own. */
  readonly isFiltered?: boolean;
  /** Default: every URL may be used. */
  readonly mayUse?: (node: NodeId, url: string, members: Answer["members"]) => boolean;
  /** Waits between two polls, and before a new attempt. Default: `timer`. */
  readonly pause?: (ms: number) => ObservableInput<unknown>;
}

export type Report<A extends Answer> =
  | { readonly type: "items"; readonly node: NodeId; readonly items: readonly StreamItem[] }
  /** The node's stream has opened. `answer` is from just before. */
  | { readonly type: "connected"; readonly node: NodeId; readonly answer: A }
  /** Comes after each failed attempt. `error` is null if the node's URL is no longer in use. */
  | { readonly type: "disconnected"; readonly node: NodeId; readonly error: Error | null }
  /** Comes after each answer, and after each change of a connection. */
  | { readonly type: "view"; readonly view: View<A> };

/** What is known of the cluster. The object is always the same, and changes in place. */
export interface View<A extends Answer> {
  /** The last outcome at each of the given URLs whose first attempt has ended: the node that answered, or the error. */
  readonly given: ReadonlyMap<string, NodeId | Error>;
  readonly members: Answer["members"];
  readonly links: ReadonlyMap<NodeId, Readonly<Link<A>>>;
  /**
   * The id of each node's last event, as `runId:seq`. It is kept outside `Link`, so that the stream can resume after a
   * member changes its address or is added again.
   */
  readonly positions: ReadonlyMap<NodeId, string>;
  /** The last answers of the nodes that are in reach. The answer with the most recent membership comes first. */
  readonly answers: readonly A[];
}

/** The connection to one node. */
interface Link<A extends Answer> {
  readonly node: NodeId;
  /** Where the stream begins if the node has no position. */
  readonly since: Since;
  /** The URL at which the node has last answered; before that, the first URL to try. */
  url: string;
  /** The node's last answer or the last error; null before the first attempt has ended. */
  state: A | Error | null;
  /** True while the node's stream is open. */
  isConnected: boolean;
  readonly subscription: Subscription;
}

/** The pause between two polls of a node. Also the pause before a new attempt. */
const POLL_MS = 1000;
/** How long a node's own URL is tried alone, before the URL that the user has given for it. */
const HEAD_START_MS = 250;
/** A stopping node refuses requests before it sends its last events. So a stream outlives a failed poll this long. */
const LAST_EVENTS_MS = 800;
const MAX_POSITIONS = 1000;

class Follower<A extends Answer> implements View<A> {
  readonly given = new Map<string, NodeId | Error>();
  readonly links = new Map<NodeId, Link<A>>();
  readonly positions = new Map<NodeId, string>();
  members: Answer["members"] = {};
  /** The given URL at which each node has answered. */
  readonly #givenUrls = new Map<NodeId, string>();
  readonly #identities: GivenIdentities;

  constructor(
    private readonly options: FollowOptions<A>,
    private readonly subscriber: Subscriber<Report<A>>,
  ) {
    this.#identities = options.identities ?? new GivenIdentities();
  }

  get answers(): A[] {
    const answers = [...this.links.values()]
      .flatMap(({ state }) => (state instanceof Error ? [] : (state ?? [])))
      .filter((answer) => this.#identities.vouchesFor(answer));
    return answers.sort((a, b) => b.term - a.term || b.membershipIndex - a.membershipIndex);
  }

  start(): void {
    for (const url of new Set(this.options.urls)) this.subscriber.add(this.#enterAt(url).subscribe());
  }

  /**
   * Enters at a given URL until a node answers, and again while no node is in reach: all members may have been replaced.
   * In between, the URL is asked only whether it still leads to the same cluster.
   */
  #enterAt(url: string): Observable<unknown> {
    const isNeeded = (): boolean => typeof this.given.get(url) !== "string" || this.answers.length === 0;
    const isPolled = (): boolean => [...this.links.values()].some((link) => link.url === url && link.isConnected);
    const check = (): Observable<A> =>
      this.#askAt(url).pipe(
        filter(isNeeded),
        catchError(() => EMPTY), // a later attempt reports it, if the URL is needed then
      );
    return defer(() => (isNeeded() ? this.#askAt(url) : isPolled() ? EMPTY : check())).pipe(
      catchError((error: Error) => of(error)),
      tap((outcome) => {
        const since = this.#since;
        this.given.set(url, outcome instanceof Error ? outcome : outcome.node);
        if (outcome instanceof Error) return this.#reconcile(this.answers, since);
        for (const [node, each] of this.#givenUrls) if (each === url) this.#givenUrls.delete(node);
        this.#givenUrls.set(outcome.node, url);
        this.#reconcile([...this.answers, outcome], since);
      }),
      repeat({ delay: () => this.#pause() }),
    );
  }

  /** Where the stream of a newly found node begins. */
  get #since(): Since {
    const isFirstRound = this.options.urls.some((url) => !this.given.has(url));
    return isFirstRound || this.#givenUrls.size === 0 ? this.options.since : "start";
  }

  /** Takes the members from the first answer that knows any, and gives each node that has a URL one link. */
  #reconcile(answers = this.answers, since = this.#since): void {
    this.members = answers.find(({ members }) => Object.keys(members).length > 0)?.members ?? this.members;
    const wanted = new Set([...Object.keys(this.members), ...this.#givenUrls.keys()]);
    for (const link of this.links.values()) {
      // A removed node is followed until its connection fails, because its last events are of interest.
      const isOver = wanted.has(link.node) ? !this.#urlsOf(link.node).includes(link.url) : link.state instanceof Error;
      if (isOver) this.#unlink(link);
    }
    for (const node of wanted) {
      const [url] = this.#urlsOf(node);
      if (url !== undefined && !this.links.has(node)) this.#link(node, url, since);
    }
    this.subscriber.next({ type: "view", view: this });
  }

  /**
   * A node's own URL comes first, because a given URL may be a load balancer. But the own URL may work only inside the
   * cluster's network.
   */
  #urlsOf(node: NodeId): string[] {
    const balancers = this.options.urls.filter((url) => this.options.balancers.has(url));
    const urls = new Set([ofNode(this.members, node) ?? [], this.#givenUrls.get(node) ?? [], balancers].flat());
    return [...urls].filter((url) => this.options.mayUse?.(node, url, this.members) ?? true);
  }

  /** A given URL that has answered, and is no member's own, may be a load balancer. So a first attempt tries it too. */
  #guessesFor(node: NodeId): string[] {
    const urls = [...this.#givenUrls.values()].filter((url) => !Object.values(this.members).includes(url));
    return urls.filter((url) => this.options.mayUse?.(node, url, this.members) ?? true);
  }

  #link(node: NodeId, url: string, since: Since): void {
    if (this.subscriber.closed) return;
    const link: Link<A> = { node, since, url, state: null, isConnected: false, subscription: new Subscription() };
    this.links.set(node, link);
    this.subscriber.add(link.subscription);
    const sessions = defer(() => this.#reach(link)).pipe(
      tap((answer) => {
        if (!awaitsUpgrade(link)) this.#note(link, answer);
      }),
      switchMap((answer) => this.#follow(link, answer)),
      tap({ error: (error: Error) => this.#note(link, error) }),
      retry({ delay: () => this.#pause() }),
    );
    link.subscription.add(sessions.subscribe());
  }

  #unlink({ node, subscription, isConnected }: Link<A>): void {
    subscription.unsubscribe();
    this.links.delete(node);
    if (isConnected) this.subscriber.next({ type: "disconnected", node, error: null });
  }

  #note(link: Link<A>, state: A | Error): void {
    link.state = state;
    if (state instanceof Error) {
      link.isConnected = false;
      if (awaitsUpgrade(link)) this.positions.delete(link.node); // so that its next stream begins with its metrics
      this.subscriber.next({ type: "disconnected", node: link.node, error: state });
    }
    this.#reconcile();
  }

  /** Emits the first answer from any URL of the node, and makes that URL the link's. */
  #reach(link: Link<A>): Observable<A> {
    const known = this.#urlsOf(link.node);
    const urls = known.length > 0 ? known : [link.url];
    const guesses = link.state === null ? this.#guessesFor(link.node).filter((url) => !urls.includes(url)) : [];
    const errors: Error[] = [];
    const attempts = [...urls, ...guesses].map((url, i) =>
      (i === 0 ? of(0) : timer(HEAD_START_MS)).pipe(
        switchMap(() => this.#ask(link.node, url)),
        tap({ next: () => (link.url = url), error: (error: Error) => (errors[i] = error) }),
        catchError(() => EMPTY),
      ),
    );
    return merge(...attempts).pipe(
      take(1),
      throwIfEmpty(() => errors[urls.length - 1]),
    );
  }

  #ask(node: NodeId, url: string): Observable<A> {
    return this.#askAt(url, node).pipe(tap((answer) => requireNode(node, url, answer.node)));
  }

  /** Fails if a URL that the user has not given leads to a stranger. */
  #askAt(url: string, node?: NodeId): Observable<A> {
    return this.options.ask(url, node).pipe(
      tap((answer) => {
        this.options.balancers.note(url, answer.node);
        if (this.options.urls.includes(url)) this.#identities.note(url, answer);
        else if (!this.#identities.vouchesFor(answer)) throw new StrangerError(`${url}: ${this.#identities.doubt}`);
      }),
    );
  }

  /** Reports the node's events and keeps polling, until the stream fails or the polls show that it is dead. */
  #follow(link: Link<A>, answer: A): Observable<unknown> {
    const { node, url } = link;
    const { stream, isFiltered = false } = this.options;
    let silentPolls = 0;
    const events = stream(link, this.positions.get(node) ?? "", answer).pipe(
      filter(({ items }) => items.length > 0 || !awaitsUpgrade(link)),
      tap(({ items, id }) => {
        for (const item of items) if (item.type !== "EventsMissed") requireNode(node, url, senderOf(item));
        silentPolls = 0;
        this.#remember(node, id);
        if (!link.isConnected) {
          link.isConnected = true;
          if (awaitsUpgrade(link)) link.state = answer;
          this.subscriber.next({ type: "connected", node, answer });
          this.#reconcile();
        }
        if (items.length > 0) this.subscriber.next({ type: "items", node, items });
      }),
    );
    // Silence alone proves nothing, because an idle node has no events. So a poll counts as silent only if the stream
    // is not at the node's latest event.
    const requireProgress = ({ seq }: A): void => {
      if (!isFiltered && this.positions.get(node)?.endsWith(`:${seq}`) !== true) silentPolls += 1;
      if (silentPolls * POLL_MS > SILENCE_MS)
        throw new Error(`${url} answers, but its events don't arrive; a proxy may be buffering them`);
    };
    const giveUp = (error: Error): Observable<never> => {
      if (error instanceof StrangerError) throw error;
      return isFiltered ? EMPTY : timer(LAST_EVENTS_MS).pipe(switchMap(() => throwError(() => error)));
    };
    const polls = defer(() => this.#pause()).pipe(
      switchMap(() => this.#ask(node, url).pipe(catchError(giveUp))),
      tap((next) => this.#note(link, next)),
      tap(requireProgress),
      repeat(),
    );
    return merge(events, polls);
  }

  #remember(node: NodeId, id: string): void {
    this.positions.delete(node); // so that the positions of former members come first
    this.positions.set(node, id);
    const [oldest = node] = this.positions.keys();
    if (this.positions.size > MAX_POSITIONS) this.positions.delete(oldest);
  }

  #pause(): ObservableInput<unknown> {
    return this.options.pause?.(POLL_MS) ?? timer(POLL_MS);
  }
}

/** Such a node answers and opens its stream like any other. Only the first item of a stream shows that it was upgraded. */
function awaitsUpgrade({ state }: Link<Answer>): boolean {
  return state instanceof EarlierReleaseError;
}

function senderOf(item: Exclude<StreamItem, { type: "EventsMissed" }>): NodeId {
  return item.type === "CurrentState" ? item.metrics.nodeId : item.nodeId;
}

function requireNode(node: NodeId, url: string, sender: NodeId): void {
  if (sender !== node) throw new Error(`${sender} answers at ${url} instead of ${node}; correct the address`);
}
