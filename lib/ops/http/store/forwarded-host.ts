import { BlockList, isIP } from "node:net";
import type { Warn } from "../../../base/warning.js";
import type { Exchange } from "../exchange.js";

/** Loopback, private, shared and link-local addresses. */
const INNER_NETWORKS = [
  ["127.0.0.0", 8],
  ["10.0.0.0", 8],
  ["172.16.0.0", 12],
  ["192.168.0.0", 16],
  ["100.64.0.0", 10],
  ["169.254.0.0", 16],
  ["::1", 128],
  ["fc00::", 7],
  ["fe80::", 10],
] as const;

const WARNING =
  "storeHandler has accepted a page only because of its X-Forwarded-Host header. Over plain HTTP, your CORS middleware " +
  "lets a foreign page forge that header, and act as its visitor. Use HTTPS, or keep that middleware off the store's routes";

/**
 * Judges `X-Forwarded-Host`. A proxy sets it for the service's own page, but behind `cors()` a foreign page can set it
 * too, and likewise `X-Forwarded-For` and `Forwarded`. A page can't choose its address, `Connection` or `Via`.
 */
export class ForwardedHosts {
  readonly #inner = new BlockList();
  #hasWarned = false;

  constructor(private readonly warn: Warn) {
    for (const [address, bits] of INNER_NETWORKS) this.#inner.addSubnet(address, bits, familyOf(address));
  }

  /** True if a proxy may have named the page's host. That proves nothing, since a proxy may pass a forged header on. */
  admits(exchange: Exchange, isHostOfPage: (host: string) => boolean): boolean {
    const hosts = exchange.header("x-forwarded-host")?.split(",") ?? [];
    if (!hosts.some(isHostOfPage) || this.#isStraightFromBrowser(exchange)) return false;
    if (!this.#hasWarned) this.warn("RXRAFT_FORWARDED_HOST", WARNING);
    this.#hasWarned = true;
    return true;
  }

  /** A proxy may send the same headers as a browser, so they count only from a public address. */
  #isStraightFromBrowser(exchange: Exchange): boolean {
    if (exchange.header("connection") !== "keep-alive" || exchange.header("via") !== undefined) return false;
    if (isRespelled(exchange.incoming.rawHeaders)) return false;
    const { remoteAddress = "", localAddress } = exchange.incoming.socket;
    if (isIP(remoteAddress) === 0 || remoteAddress === localAddress) return false;
    return !this.#inner.check(remoteAddress, familyOf(remoteAddress));
  }
}

/** A browser writes `Origin`, whereas a proxy in Node.js passes the names of headers on in lower case. */
function isRespelled(rawHeaders: readonly string[]): boolean {
  return !rawHeaders.includes("Origin");
}

function familyOf(address: string): "ipv4" | "ipv6" {
  return isIP(address) === 6 ? "ipv6" : "ipv4";
}
