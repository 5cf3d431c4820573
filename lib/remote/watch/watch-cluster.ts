import { defer, distinctUntilChanged, filter, finalize, map, type Observable, share, startWith, tap } from "rxjs";
import { currentContext } from "../../base/async-context.js";
import { subscribeIn } from "../../base/context-operators.js";
import { anything, checked, oneOf } from "../../base/check.js";
import { ConfigError, type ConfigProblem, TransportError } from "../../base/errors.js";
import { isToken } from "../../base/fields.js";
import type { RaftEvent } from "../../core/events.js";
import { CurrentValue, guarded } from "../../events/guard.js";
import type { LiveValue } from "../../events/metrics.js";
import { Balancers } from "./balancers.js";
import { ClusterFold, type ClusterMetrics, NO_METRICS, type WatchNotice } from "./cluster-fold.js";
import { type Answer, followCluster, type Since, type View } from "./follow-cluster.js";
import { NodeClient } from "./node-client.js";
import { isDenial, TokenError } from "./refusal.js";
import { mayCarryToken } from "./privacy.js";
import { shareEach } from "./share-each.js";
import { GivenIdentities } from "./trusted-addresses.js";

export interface WatchOptions {
  /**
   * A bearer token with the role `read`. A function is called for each request, so it should cache its token. The token
   * never goes to a member whose URL is less secure than all of the given URLs. Over plain HTTP, it goes to a URL that you
   * have not given only after that has shown, at `/healthz`, that it is a member.
   */
  readonly token?: string | (() => string | Promise<string>) | undefined;
  /** With `start`, the events begin with those that the members still keep. Default: `now`. */
  readonly since?: "now" | "start" | undefined;
}

/**
 * The streams of `watchCluster`. They share their connections, which are open while any of them has a subscriber. They
 * never complete. They error with a `TransportError` if no given URL answers at first, and with a `ConfigError` if the
 * members refuse the token.
 */
export interface ClusterWatch {
  /** The events of all members. Those of one member come in order, and once. `notices` reports every gap. */
  readonly events: Observable<RaftEvent>;
  /** Emits on subscription, and after each change. Without a subscriber of any stream, the value has no members. */
  readonly metrics: LiveValue<ClusterMetrics>;
  /** Connections that open or fail, and events that were missed. */
  readonly notices: Observable<WatchNotice>;
}

/**
 * Watches a cluster from any process or page, while its members restart, join, move and leave.
 *
 * A lost stream resumes after its last event. After a gap, the metrics are exact again. A late subscriber gets no
 * replay.
 *
 * A page may give a path, such as `/raft`. The members answer only pages from the origin of a member's HTTP address. In
 * Node.js, set `NODE_EXTRA_CA_CERTS` to trust your own CA.
 *
 * @param urls the URL of the `opsHandler` of one member or several. The members tell the URLs of the others.
 * @throws {ConfigError} if a URL or an option is wrong.
 * @example
 * const cluster = watchCluster(['http://a:8101', 'http://b:8101'], { token });
 * cluster.events.pipe(ofType('ElectionWon')).subscribe({ next: ({ nodeId }) => console.log(nodeId), error: console.error });
 */
export function watchCluster(urls: string | readonly string[], options: WatchOptions = {}): ClusterWatch {
  const { given, token, since } = settingsOf(urls, options);
  const balancers = new Balancers();
  const identities = new GivenIdentities();
  const client = (url: string, node?: string): NodeClient =>
    new NodeClient(url, {
      node,
      balancers,
      identities: given.includes(url) ? undefined : identities,
      token: () => (token === undefined ? null : tokenFor(url, given, token)),
    });
  const reports = followCluster({
    urls: given,
    since,
    balancers,
    identities,
    ask: (url, node) => client(url, node).discover(),
    stream: (link, lastEventId) => client(link.url, link.node).events(`since=${link.since}&metrics=true`, lastEventId),
  });
  let current: ClusterFold | null = null;
  const getValue = (): ClusterMetrics => current?.metrics ?? NO_METRICS;
  const turns = defer(() => {
    const fold = (current = new ClusterFold());
    return reports.pipe(
      tap((report) => report.type === "view" && requireAccess(report.view, given)),
      map((report) => fold.apply(report)),
      finalize(() => {
        if (current === fold) current = null; // `retry` subscribes again before this runs
      }),
    );
  }).pipe(subscribeIn(currentContext()), share());
  const news = guarded(shareEach(turns), undefined);
  return {
    events: news.pipe(filter((each) => "seq" in each)),
    metrics: new CurrentValue(turns.pipe(startWith(null), map(getValue), distinctUntilChanged()), getValue, undefined),
    notices: news.pipe(filter((each): each is WatchNotice => !("seq" in each))),
  };
}

type Token = NonNullable<WatchOptions["token"]>;
const TOKEN_RULE = "a token of ASCII characters without spaces, or a function that returns one";

function settingsOf(urls: unknown, options: WatchOptions): { given: string[]; token: Token | undefined; since: Since } {
  const list: unknown[] = Array.isArray(urls) && urls.length > 0 ? urls : [urls];
  const allowed =
    "the URL of a member's opsHandler, such as http://10.0.0.1:8101, without a user, a query or a fragment";
  const problems: ConfigProblem[] = list
    .filter((url) => urlOf(url) === null)
    .map((url) => ({ option: "urls", value: typeof url === "string" && /[@?]/.test(url) ? "(hidden)" : url, allowed }));
  const token = (options as WatchOptions | null)?.token;
  if (token !== undefined && typeof token !== "function" && !isToken(token))
    problems.push({ option: "token", value: "(hidden)", allowed: TOKEN_RULE });
  const { since } = checked(options, { token: anything(token), since: oneOf(["now", "start"], "now") }, problems);
  return { given: list.flatMap((url) => urlOf(url) ?? []), token, since };
}

/** Returns the URL without a slash at its end; null if it is not valid. In a page, a path is valid too. */
function urlOf(text: unknown): string | null {
  if (typeof text !== "string") return null;
  const page = text.startsWith("/") ? (globalThis as { location?: { href: string } }).location?.href : undefined;
  if (!URL.canParse(text, page)) return null;
  const { protocol, origin, pathname, href } = new URL(text, page);
  return /^https?:$/.test(protocol) && href === origin + pathname ? href.replace(/\/+$/, "") : null;
}

async function tokenFor(url: string, given: readonly string[], token: Token): Promise<string> {
  if (!mayCarryToken(url, given))
    throw new TokenError(`the token would travel to ${url} without TLS; to allow this, give that URL to watchCluster`);
  try {
    const value = typeof token === "string" ? token : await token();
    if (isToken(value)) return value;
    throw new Error(`the function \`token\` has returned no valid token; allowed: ${TOKEN_RULE}`);
  } catch (cause) {
    throw new TokenError(cause instanceof Error ? cause.message : String(cause), { cause });
  }
}

/** Throws if every attempt has failed, and waiting is unlikely to help. An outage after the first answer may pass. */
function requireAccess({ given, links }: View<Answer>, urls: readonly string[]): void {
  const isStarting = links.size === 0;
  const states = isStarting ? urls.map((url) => given.get(url)) : [...links.values()].map(({ state }) => state);
  if (!states.every((state) => state instanceof Error)) return;
  const denial = states.find(isDenial);
  if (denial !== undefined) {
    const allowed = `a token with the role read; a member has refused access (${denial.status}): ${denial.message}`;
    throw new ConfigError([{ option: "token", value: "(hidden)", allowed }]);
  }
  if (!isStarting) return;
  const reasons = states.map(({ message }) => `\n  ${message}`).join("");
  throw new TransportError(
    `no member answers; check that one runs, and that the URLs have the port and the path of its opsHandler:${reasons}`,
    { cause: states[0] instanceof TokenError ? states[0].cause : states[0] },
  );
}
