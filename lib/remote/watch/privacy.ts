/**
 * True if a token may go to `url`, which a client has found in the cluster's configuration: it must be at least as
 * secure as one of the URLs that the user has `given`. HTTPS is the most secure, then HTTP on loopback, then HTTP over
 * the network.
 */
export function mayCarryToken(url: string, given: readonly string[]): boolean {
  return given.some((each) => privacyOf(each) <= privacyOf(url));
}

const PRIVACY = { network: 0, loopback: 1, encrypted: 2 } as const;

function privacyOf(url: string): number {
  const { protocol, hostname } = new URL(url);
  if (protocol === "https:") return PRIVACY.encrypted;
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname) ? PRIVACY.loopback : PRIVACY.network;
}

/** The answer of a proxy, or of `authorize`, may quote the token. */
export function withoutToken(text: string, token: string | null | undefined): string {
  return token ? text.replaceAll(token, "(hidden)") : text;
}
