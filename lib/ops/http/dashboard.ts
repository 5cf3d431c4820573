import { createHash } from "node:crypto";
import { gzipSync } from "node:zlib";
import { dashboardHtml } from "../dashboard/html.js";
import type { Exchange } from "./exchange.js";

export const DASHBOARD_IS_OFF = `The dashboard of this node is off, because nobody is authorized to read its events.
To turn it on, give opsHandler the option \`authorize\`:

    import { bearerTokens, opsHandler } from "rxraft/ops";

    opsHandler(node, { authorize: bearerTokens({ admin: process.env.RXRAFT_TOKEN }) });

Make the token with \`openssl rand -hex 16\`. The page will ask for it.
`;

/**
 * Matches the origins that are safe to list in a Content Security Policy. The policy syntax does not support IPv6
 * addresses or underscores. The pattern also excludes `*`, `;` and quotes: they are valid in a URL's host name, but
 * would change the meaning of the policy.
 */
const LISTABLE_ORIGIN = /^https?:\/\/[a-z\d-]{1,63}(\.[a-z\d-]{1,63}){0,15}\.?(:\d+)?$/;

interface Page {
  readonly memberOrigins: readonly string[];
  readonly policy: string;
  readonly plain: Buffer;
  readonly compressed: Buffer;
}

/** Serves the dashboard. The page has its script and its styles inline, so it works under any path. */
export class Dashboard {
  #page: Page | null = null;

  /** @param memberOrigins the origins that the page may send requests to, besides its own origin. */
  send(exchange: Exchange, memberOrigins: readonly string[]): void {
    if (this.#page?.memberOrigins.join(" ") !== memberOrigins.join(" ")) this.#page = pageFor(memberOrigins);
    const { policy, plain, compressed } = this.#page;
    const takesGzip = /\bgzip\b(?!; *q=0(?!\.\d*[1-9]))/.test(exchange.header("accept-encoding") ?? "");
    if (takesGzip) exchange.set("Content-Encoding", "gzip");
    exchange.set("Content-Security-Policy", policy);
    exchange.set("Cache-Control", "no-store");
    exchange.set("X-Content-Type-Options", "nosniff");
    exchange.respond(200, "text/html; charset=utf-8", takesGzip ? compressed : plain);
  }
}

function pageFor(memberOrigins: readonly string[]): Page {
  const origins = [...new Set(memberOrigins)].filter((origin) => LISTABLE_ORIGIN.test(origin)).join(" ");
  const policy = [
    "default-src 'none'",
    `script-src ${hashOf("script")}`,
    `style-src ${hashOf("style")}`,
    `connect-src 'self' ${origins}`,
    "img-src data:",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; ");
  // The page's script needs the allowed origins but can't read the policy header, so a meta tag repeats them.
  const list = memberOrigins.length === 0 ? "" : `<meta name="allowed-origins" content="${origins}">`;
  const plain = Buffer.from(dashboardHtml.replace("<title>", `${list}<title>`));
  return { memberOrigins, policy, plain, compressed: gzipSync(plain) };
}

function hashOf(tag: "script" | "style"): string {
  const code = new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, "s").exec(dashboardHtml)?.[1] ?? "";
  return `'sha256-${createHash("sha256").update(code).digest("base64")}'`;
}
