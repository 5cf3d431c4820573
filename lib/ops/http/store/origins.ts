import { type Exchange, HttpProblem } from "../exchange.js";

export function isOrigin(value: unknown): boolean {
  return (
    typeof value === "string" &&
    URL.canParse(value) &&
    [new URL(value).origin, `${new URL(value).protocol}//${new URL(value).host}`].includes(value)
  );
}

/**
 * Lets the pages of `allowedOrigins` in, and keeps other foreign pages out. Every request that changes something needs a
 * preflight, which only these pages pass. Returns true if the request was such a preflight, and is answered.
 * @param shared the response's Access-Control-Allow-Origin, if a middleware has set it.
 */
export function handleOrigin(exchange: Exchange, allowedOrigins: readonly string[], shared: unknown): boolean {
  const { incoming, outgoing } = exchange;
  const origin = exchange.header("origin");
  const isPreflight = incoming.method === "OPTIONS" && origin !== undefined;
  if (origin === undefined || !allowedOrigins.includes(origin)) {
    if (!isPreflight && !isForeign(exchange, shared)) {
      // The service's own page needs no permission to read.
      if (shared !== undefined && !outgoing.headersSent) outgoing.removeHeader("Access-Control-Allow-Origin");
      return false;
    }
    throw new HttpProblem(
      403,
      "cross_origin",
      `a page of ${origin ?? "another site"} may not use this store; add its origin to allowedOrigins`,
    );
  }
  outgoing.setHeader("Access-Control-Allow-Origin", origin);
  outgoing.setHeader("Access-Control-Allow-Credentials", "true");
  outgoing.appendHeader("Vary", "Origin");
  if (!isPreflight) return false;
  exchange.set("Access-Control-Allow-Methods", "GET, POST, PUT, DELETE");
  // The option `headers` of `connect` may add any.
  exchange.set("Access-Control-Allow-Headers", exchange.header("access-control-request-headers") ?? "Authorization");
  exchange.set("Access-Control-Max-Age", "600");
  exchange.empty(204);
  return true;
}

/** The application may answer the preflights of all its routes, so the request itself must be judged too. */
function isForeign(exchange: Exchange, shared: unknown): boolean {
  const [site, origin] = [exchange.header("sec-fetch-site"), exchange.header("origin")];
  if (site !== undefined) return site === "cross-site" || site === "same-site";
  if (origin === undefined) return false;
  // `X-Forwarded-Host` proves nothing, because behind `cors()` a foreign page can set it.
  const isOwn = exchange.host.toLowerCase() === origin.split("://")[1];
  // With the Fetch API, a middleware adds its headers later, so it may let any page read the response.
  if (exchange.request.fetchRequest !== undefined) return !isOwn;
  // Over plain HTTP, a browser sends only the origin. It may differ from the host merely because a proxy has changed
  // that, so it counts only if a middleware would let a foreign page in.
  return !isOwn && (shared === origin || shared === "*");
}
