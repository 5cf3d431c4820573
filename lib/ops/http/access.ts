import { hash } from "node:crypto";
import { isIP } from "node:net";
import { refuseUnknownOptions } from "../../base/check.js";
import { ConfigError, type ConfigProblem } from "../../base/errors.js";
import { isOwnMachine, isSameServer } from "../../remote/watch/origins.js";
import { type Exchange, HttpProblem, type OpsRequest } from "./exchange.js";
import type { OpsNode } from "./handler.js";
import { httpOf, httpUrlOf } from "./member-report.js";

/**
 * What a client may do. `write` includes `read`, and `admin` includes both.
 * - `read`: read status, members and events, and the key-value store of `rxraft serve`.
 * - `write`: write to the key-value store of `rxraft serve`.
 * - `admin`: change members and leadership, take snapshots and backups; with `inspect`, see the data of the store.
 */
export type AccessRole = "read" | "write" | "admin";

export const ROLES: readonly AccessRole[] = ["read", "write", "admin"];

/**
 * Returns the role of the client that sent a request. Return null, undefined or false to refuse the request with status
 * 401. If the function throws, the status is 500. An open event stream is authorized again at each heartbeat, and is
 * closed if the client's access has been revoked.
 */
export type Authorize<Request extends OpsRequest = OpsRequest> = (request: Request) => Verdict | Promise<Verdict>;

type Verdict = AccessRole | null | undefined | false;

/** The token syntax of RFC 6750 §2.1, plus a minimum length that makes tokens hard to guess. */
export const TOKEN_PATTERN = /^[\w.~+/-]{16,}=*$/;
export const TOKEN_RULE =
  "at least 16 characters (letters, digits or any of `-._~+/`), such as the output of `openssl rand -hex 16`";

/**
 * Makes an `authorize` function that identifies clients by the header `Authorization: Bearer <token>`.
 * @param tokens a token or a list of tokens for each role. A role set to `undefined` is given to nobody.
 * @throws {ConfigError} if a role is unknown, or a token is shorter than 16 characters or has two roles.
 * @example
 * opsHandler(node, { authorize: bearerTokens({ read: process.env.READ_TOKEN, admin: process.env.ADMIN_TOKEN }) });
 */
export function bearerTokens(
  tokens: Readonly<Partial<Record<AccessRole, string | readonly string[] | undefined>>>,
): (request: Pick<OpsRequest, "headers">) => AccessRole | null {
  refuseUnknownOptions(tokens, ROLES, "tokens");
  const roles = new Map<string, AccessRole>();
  const problems: ConfigProblem[] = [];
  for (const role of ROLES) {
    const refuse = (allowed: string): void =>
      void problems.push({ option: `tokens.${role}`, value: "(hidden)", allowed });
    for (const token of [tokens[role] ?? []].flat()) {
      if (typeof token !== "string" || !TOKEN_PATTERN.test(token)) refuse(TOKEN_RULE);
      else if ((roles.get(hashOf(token)) ?? role) !== role) refuse("a token that no other role has");
      else roles.set(hashOf(token), role);
    }
  }
  if (problems.length > 0) throw new ConfigError(problems);
  return (request) => roles.get(tokenHashOf(request) ?? "") ?? null;
}

/** The hash of the request's bearer token; null if it has none. */
export function tokenHashOf({ headers }: Pick<OpsRequest, "headers">): string | null {
  const token = /^Bearer +(\S+)$/i.exec(headers.authorization ?? "")?.[1];
  return token === undefined ? null : hashOf(token);
}

/** Tables of tokens have hashes as keys, so that the duration of a lookup reveals nothing about the tokens. */
export function hashOf(token: string): string {
  return hash("sha256", token, "base64");
}

/** True for a valid entry of `allowedHosts`. */
export function isHostPattern(value: unknown): boolean {
  return typeof value === "string" && /^(\*|(\*\.)?[\w-][\w.-]*)$/.test(value);
}

/**
 * Decides whether a request may use a resource.
 *
 * Calling `authorize` is not enough. That function may trust a cookie or an IP address. But any web page in an
 * authorized user's browser can send requests with that cookie and from that address. This class therefore also refuses
 * requests from foreign pages. A foreign page is a web page that was served neither by this handler nor by another
 * member.
 */
export class Access {
  readonly #allowedHosts: readonly string[];
  /**
   * Caches the last accepted Host header, because most requests repeat it. Only an IP address or a match of
   * `#allowedHosts` is cached. A member's host name is not, because the member may be removed.
   */
  #lastHost = "";

  constructor(
    private readonly node: OpsNode,
    private readonly authorize: Authorize | undefined,
    allowedHosts: readonly string[],
  ) {
    this.#allowedHosts = ["localhost", ...allowedHosts].map(normalized);
  }

  /**
   * Resolves with the client's role.
   * @throws {HttpProblem} 400, 401 or 403. If `authorize` throws, rejects with that error.
   */
  async require(needed: AccessRole, exchange: Exchange): Promise<AccessRole> {
    if (this.authorize === undefined)
      throw forbidden("this node serves only /healthz, /readyz and /metrics; give opsHandler the option `authorize`");
    this.refuseForeignHost(exchange);
    if (!exchange.isRead && !this.#isFromMemberPage(exchange)) refuseForeignPage(exchange);
    const role = (await this.authorize(exchange.request)) ?? false;
    if (role === false) throw unauthorized(exchange);
    if (!ROLES.includes(role)) {
      const allowed = `a function that returns "read", "write", "admin" or null; it returned a ${typeof role} that is not a role`;
      throw new ConfigError([{ option: "authorize", value: this.authorize, allowed }]);
    }
    if (ROLES.indexOf(role) < ROLES.indexOf(needed))
      throw forbidden(`the role ${role} may not make this request; use credentials with the role ${needed}`);
    return role;
  }

  /**
   * Adds CORS headers if the request comes from a member's dashboard, so that the dashboard can read the response. If
   * the request is a CORS preflight from such a dashboard, also answers it and returns true.
   */
  shareWithMembers(exchange: Exchange): boolean {
    if (this.authorize === undefined || !this.#isFromMemberPage(exchange)) return false;
    const { incoming, outgoing } = exchange;
    outgoing.setHeader("Access-Control-Allow-Origin", exchange.header("origin") ?? "");
    outgoing.setHeader("Access-Control-Allow-Credentials", "true");
    outgoing.appendHeader("Vary", "Origin");
    if (incoming.method !== "OPTIONS") return false;
    exchange.set("Access-Control-Allow-Headers", "Authorization, Content-Type, Last-Event-ID");
    exchange.set("Access-Control-Max-Age", "600");
    exchange.empty(204);
    return true;
  }

  /** The URL of each member. An address without a scheme gets the scheme of this node's own server. */
  memberUrls({ incoming }: Exchange): Record<string, string | null> {
    const scheme = incoming.socket.encrypted === true ? "https" : "http";
    const { nodes } = this.node.metrics.value.membership.effective;
    return Object.fromEntries(Object.entries(nodes).map(([id, info]) => [id, httpUrlOf(info, scheme)]));
  }

  memberOrigins(exchange: Exchange): string[] {
    return Object.values(this.memberUrls(exchange)).flatMap((url) => (url === null ? [] : new URL(url).origin));
  }

  #isFromMemberPage(exchange: Exchange): boolean {
    const origin = exchange.header("origin");
    if (origin === undefined) return false;
    const members = this.memberOrigins(exchange);
    if (!members.some((member) => isSameServer(member, origin))) return false;
    // An origin such as http://localhost:8101 refers to the browser's machine, where any program may be serving that
    // port. Trust such an origin only if the browser runs on the same machine as this node.
    return !isOwnMachine(origin) || isLocalVisit(exchange, members);
  }

  /**
   * Prevents DNS rebinding, in which attackers point their own domain at this node. The Host header of such a request
   * still names the attackers' domain, so unknown host names are refused.
   */
  refuseForeignHost(exchange: Exchange): void {
    const { host } = exchange;
    if (host === this.#lastHost || host === "") return; // a request without a Host header is not from a browser
    const name = hostNameOf(host);
    if (name === null) throw new HttpProblem(400, "bad_host", `the Host header is ${JSON.stringify(host)}, not a host`);
    const matches = (pattern: string): boolean =>
      pattern.startsWith("*") ? name.endsWith(pattern.slice(1)) : name === pattern;
    if (isIP(name) !== 0 || this.#allowedHosts.some(matches)) this.#lastHost = host;
    else if (!this.#memberHosts().includes(name))
      throw new HttpProblem(
        403,
        "host_not_allowed",
        `the host name ${name} is not allowed, because a foreign web page could use it; add it to allowedHosts (--allowed-hosts of rxraft serve), or use an IP address`,
      );
  }

  #memberHosts(): (string | null)[] {
    return Object.values(this.node.metrics.value.membership.effective.nodes)
      .flatMap((info) => [info.address, httpOf(info) ?? info.address])
      .map((address) => hostNameOf(address.replace(/^https?:\/\//, "").split("/")[0] ?? ""));
  }
}

/** Returns the name or the IP address in `host[:port]` (RFC 9112 §3.2); null if the text has another form. */
function hostNameOf(host: string): string | null {
  const match = /^(?:([\w.~!$&'()*+,;=%-]+)|\[([\w.:%~-]+)\])(?::\d*)?$/.exec(host);
  return match === null ? null : normalized(match[1] ?? match[2] ?? "");
}

/**
 * True if the browser seems to run on this node's machine. A remote browser is mistaken for a local browser if it uses
 * a tunnel with the same port at both ends, such as `ssh -L 8101:localhost:8101`. Without a socket, a tunnel
 * can't be told from a local visit.
 */
function isLocalVisit({ request, incoming, host }: Exchange, memberOrigins: readonly string[]): boolean {
  if (request.fetchRequest !== undefined || !isOwnMachine(`http://${host}`)) return false;
  if (host.endsWith(`:${incoming.socket.localPort ?? ""}`)) return !isForwarded(incoming);
  // The browser connected to localhost:P, but this node listens on another port, so the port is being forwarded.
  // - If localhost:P is a member's HTTP address, assume that this node runs in a container on the browser's machine,
  //   and that the container publishes port P. The visit is local.
  // - Otherwise, assume a tunnel from another machine. The visit is not local.
  return memberOrigins.some((member) => isSameServer(member, `${new URL(member).protocol}//${host}`));
}

/** True if the headers show that a proxy forwarded the request. */
export function isForwarded({ headers }: Pick<OpsRequest, "headers">): boolean {
  return (headers.forwarded ?? headers["x-forwarded-for"] ?? headers["x-real-ip"]) !== undefined;
}

function normalized(hostName: string): string {
  return hostName.toLowerCase().replace(/\.$/, "");
}

/**
 * Prevents cross-site request forgery. The check uses the first of these headers that the request has:
 * - `Sec-Fetch-Site` must be `same-origin`. This works even if a proxy rewrites the Host header, but browsers send
 *   `Sec-Fetch-Site` only to HTTPS sites and localhost.
 * - `Origin` must match the Host header.
 *
 * A request with neither header comes from a client such as curl, and is allowed.
 */
function refuseForeignPage(exchange: Exchange): void {
  const site = exchange.header("sec-fetch-site");
  const origin = exchange.header("origin");
  if (site === "same-origin") return;
  if (site === undefined && (origin === undefined || origin.split("://")[1] === exchange.host)) return;
  const message = `a page of ${origin ?? "another site"} may not change this node; use the rxraft command`;
  throw new HttpProblem(403, "cross_origin", message);
}

export function unauthorized(exchange: Exchange): HttpProblem {
  // A browser sends no cookie that has expired, so other headers must show that a page is asking.
  const mayHaveLogin = ["cookie", "sec-fetch-site", "origin", "referer"].some(
    (name) => exchange.header(name) !== undefined,
  );
  const advice = mayHaveLogin ? "log in again" : "send a token as `Authorization: Bearer <token>`";
  const message =
    exchange.header("authorization") === undefined
      ? `the request has no accepted credentials; ${advice}`
      : "this node does not accept the Authorization header; check the token, which may have expired";
  return new HttpProblem(401, "unauthorized", message, { "WWW-Authenticate": 'Bearer realm="rxraft"' });
}

export function forbidden(message: string): HttpProblem {
  return new HttpProblem(403, "forbidden", message);
}
