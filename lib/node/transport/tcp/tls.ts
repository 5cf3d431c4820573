import { constants, createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import tls, { createSecureContext, type SecureContextOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { messageOf, TransportError } from "../../../base/errors.js";
import type { TransportIdentity } from "../../../base/ports.js";
import { decodeText, TEXT_ENCODINGS } from "../../../base/text.js";
import type { Timers } from "../../../base/real-clock.js";
import type { NodeId } from "../../../core/entry.js";
import { type Validity, validityOf } from "./certificate-expiry.js";
import { Handshakes } from "./handshakes.js";
import { authorizationProblem, selfHandshake } from "./self-handshake.js";
import type { AcceptOutcome, Dial, Sockets, VerifyName } from "./sockets.js";

/** A refused renewal is tried again after this time, because its certificate may not have been valid yet. */
const RETRY_MS = 1_000;

/**
 * Mutual TLS: each side of a connection checks the other side's certificate. The dialing node checks that the
 * certificate names the peer that it has dialed. The accepting node learns the dialing node's id from the first message
 * (greeting.ts), and then checks that the certificate names this id.
 */
export class TlsSockets implements Sockets {
  readonly isProtected = true;
  dials: Sockets["dials"];
  validities: readonly Validity[];
  readonly #server: tls.Server;
  readonly #handshakes: Handshakes;
  #options: TlsOptions;
  /** The certificates in `ca`. */
  #trusted: readonly string[];
  /** What the source gives, while that differs from `#options`. */
  #renewal: { readonly options: TlsOptions; retryAt: number } | null = null;

  /**
   * @param onVerdict gets the reason why a renewal is refused, and null once none is.
   * @throws {Error} when the certificate does not belong to this node
   */
  constructor(
    private readonly source: TlsSource,
    private readonly identity: TransportIdentity,
    handshakeTimeoutMs: number,
    timers: Timers,
    private readonly onVerdict: (refusal: string | null) => void,
  ) {
    this.#options = { ...readTls(source) };
    checkNodeTls(this.#options, identity);
    this.dials = [this.#dialWith(this.#options)];
    this.#trusted = trustedBy(this.#options);
    this.validities = validitiesOf(this.#options);
    // `rejectUnauthorized` is false, because the `Listener` refuses invalid certificates itself (see `#verifierOf`) and
    // tells the other side why.
    const verification = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: handshakeTimeoutMs };
    this.#server = tls.createServer({ ...contextOptions(this.#options), ...verification });
    this.#handshakes = new Handshakes(this.#server, handshakeTimeoutMs, timers, {
      secure: (socket) => this.#verifierOf(socket),
      plain: () => "a connection without TLS; this node requires TLS",
    });
  }

  /** Begins to check what the `TlsSource` function returns, if that is new. */
  refresh(): void {
    const options = { ...readTls(this.source) };
    const known = this.#renewal;
    if (isDeepStrictEqual(options, this.#options)) {
      this.#renewal = null;
      if (known !== null) this.onVerdict(null);
    } else if (known === null || !isDeepStrictEqual(options, known.options) || performance.now() >= known.retryAt)
      void this.#renew(options);
  }

  /** Open connections would hide a bad certificate until the next restart, so the old one stays in that case. */
  async #renew(options: TlsOptions): Promise<void> {
    const renewal = (this.#renewal = { options, retryAt: Infinity });
    const refusal = await checkRenewal(options, this.identity).then(() => null, messageOf);
    if (renewal !== this.#renewal) return;
    renewal.retryAt = performance.now() + RETRY_MS;
    this.onVerdict(refusal);
    if (refusal !== null) return;
    this.#renewal = null;
    this.dials = [this.#dialWith(options)];
    this.#server.setSecureContext(contextOptions(options));
    this.#options = options;
    this.#trusted = trustedBy(options);
    this.validities = validitiesOf(options);
  }

  accept(raw: Socket, outcome: AcceptOutcome): (reason: string) => void {
    // Note the authorities now, because `refresh` may replace them during the handshake.
    const trusted = this.#trusted;
    return this.#handshakes.accept(raw, {
      ...outcome,
      ready: (socket, verifyName) => outcome.ready(socket, (id) => verifyName(id) || this.#distrustOf(trusted)),
    });
  }

  #dialWith(options: TlsOptions): Dial {
    const secureContext = tls.createSecureContext(contextOptions(options));
    const trusted = trustedBy(options);
    return {
      connect: (target, peer, ready) => {
        const checkServerIdentity = (_host: string, { subjectaltname }: tls.PeerCertificate): Error | undefined => {
          const problem = nameProblem(subjectaltname, nodeUri(this.identity.clusterId, peer));
          return problem === "" ? undefined : new Error(problem);
        };
        return tls
          .connect({ ...target, secureContext, rejectUnauthorized: true, checkServerIdentity }, ready)
          .setNoDelay(true);
      },
      distrust: () => this.#distrustOf(trusted),
    };
  }

  #verifierOf(socket: tls.TLSSocket): VerifyName {
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) return () => "the other side shows no certificate";
    if (!socket.authorized) {
      const problem = authorizationProblem(socket);
      return () => `the certificate is not accepted: ${problem}`;
    }
    return (claimed) => nameProblem(certificate.subjectAltName, nodeUri(this.identity.clusterId, claimed));
  }

  /**
   * Node.js can't verify the certificate of an open connection again. So a connection ends when any authority goes that
   * was `trusted` at its start. The next handshake decides whether the peer is still welcome.
   */
  #distrustOf(trusted: readonly string[]): string {
    return trusted.every((each) => this.#trusted.includes(each)) ? "" : "an authority was removed from ca";
  }
}

function trustedBy({ ca }: TlsOptions): string[] {
  return authorities(ca).flatMap((pem) => certificatesIn("ca", pem).map(({ fingerprint256 }) => fingerprint256));
}

function validitiesOf({ ca, cert }: TlsOptions): Validity[] {
  const certificates = [cert, ...authorities(ca)].flatMap((pem) => certificatesIn("ca or cert", pem));
  return [...new Map(certificates.map((each) => [each.fingerprint256, each])).values()].map(validityOf);
}

/** The content of a PEM file, not its path. */
export type Pem = string | Buffer;

/**
 * Options for TLS 1.3 connections. Both sides of a connection must show a certificate that an authority in `ca` has
 * signed.
 */
export interface TlsOptions {
  /**
   * The certificate of the authority that signs the nodes' certificates. To rotate the authority without downtime, list
   * both the old and the new certificate. The authorities of the operating system are not trusted.
   */
  readonly ca: Pem | readonly Pem[];
  /**
   * This node's certificate, signed by the authority. One of its subject alternative names must be the URI
   * `rxraft://<clusterId>/<nodeId>`. Intermediate certificates may follow in the same text.
   */
  readonly cert: Pem;
  /** The certificate's private key. */
  readonly key: Pem;
  /** The passphrase of the key, if the key is encrypted. */
  readonly passphrase?: string;
}

/**
 * The TLS options, or a function that returns them. The function is called once a second, and before every new
 * connection unless the node runs in its own thread (`isolate`). When it returns a new object, the certificates are
 * replaced, unless its own `ca` would not accept its `cert`. The old ones then stay, and the node lists the problem
 * `certificateRefused`. If an authority has left `ca`, the open connections close and must be verified again. If the function
 * throws, new connections fail with that error until a later call succeeds. Open connections and the node keep working.
 */
export type TlsSource = TlsOptions | (() => TlsOptions);

export function readTls(source: TlsSource): TlsOptions {
  return typeof source === "function" ? source() : source;
}

/**
 * Returns the options for `node:tls`. Session tickets are off, so that the other side must show its certificate on each
 * connection.
 */
function contextOptions({ ca, cert, key, passphrase }: TlsOptions): SecureContextOptions {
  return {
    ca: authorities(ca).map((each) => pemText("ca", each)),
    cert: pemText("cert", cert),
    key: pemText("key", key),
    minVersion: "TLSv1.3",
    secureOptions: constants.SSL_OP_NO_TICKET,
    ...(passphrase === undefined ? {} : { passphrase }),
  };
}

/**
 * Checks that `ca` and `cert` are certificates and that the key belongs to `cert`. Returns the node's own certificate.
 * @throws {Error} that says what is wrong, without quoting the key
 */
export function checkTls(options: TlsOptions): X509Certificate {
  const list = authorities(options.ca);
  if (list.length === 0) throw new Error("ca is missing");
  for (const each of list) certificatesIn("ca", each);
  const [own] = certificatesIn("cert", options.cert);
  if (own.ca)
    throw new Error(
      "cert is the certificate of an authority (CA:TRUE); its key could sign for every node. Give the node a certificate of its own",
    );
  // `createSecureContext` accepts a missing key, but every handshake would fail.
  if (((options as Partial<TlsOptions>).key ?? "") === "")
    throw new Error("key is missing; give the private key of cert");
  checkKeyOf(own, options.key, options.passphrase);
  try {
    createSecureContext(contextOptions(options));
  } catch (error) {
    throw new Error(`OpenSSL refuses cert or key: ${messageOf(error)}`, { cause: error });
  }
  return own;
}

/** @throws {Error} that says why `key` is not the private key of `certificate`, without quoting the key */
export function checkKeyOf(certificate: X509Certificate, key: Pem, passphrase?: string): void {
  if (!certificate.checkPrivateKey(privateKeyIn(key, passphrase)))
    throw new Error("key does not fit cert: it belongs to another certificate");
}

function privateKeyIn(key: Pem, passphrase: string | undefined): KeyObject {
  const text = pemText("key", key);
  try {
    return createPrivateKey({ key: text, passphrase: passphrase ?? "" });
  } catch (error) {
    if (!text.includes("ENCRYPTED") || text.includes("\\n")) throw notPem("key", "a private key", text, error);
    const problem =
      passphrase === undefined
        ? "key is encrypted, and no passphrase is given; `openssl pkey -in <file>` prints the key without encryption"
        : "passphrase does not decrypt key";
    throw new Error(problem, { cause: error });
  }
}

function notPem(name: string, kind: string, text: string, cause: unknown): Error {
  const hint = /-----(\\r)?\\n/.test(text)
    ? "; its line breaks are written as a backslash and an n, so replace them by real line breaks"
    : `; it must be text in ${TEXT_ENCODINGS}`;
  return new Error(`${name} is not ${kind} in PEM${hint}`, { cause });
}

/** Like `checkTls`, but also checks that the certificate names the node. */
export function checkNodeTls(
  options: TlsOptions,
  { clusterId, nodeId }: Pick<TransportIdentity, "clusterId" | "nodeId">,
): void {
  const problem = nameProblem(checkTls(options).subjectAltName, nodeUri(clusterId, nodeId));
  if (problem !== "") throw new TransportError(`the TLS options are not those of this node: ${problem}`);
}

/** Like `checkNodeTls`, but also checks that members with the same `ca` would accept the certificate. */
export async function checkRenewal(options: TlsOptions, identity: Parameters<typeof checkNodeTls>[1]): Promise<void> {
  checkNodeTls(options, identity);
  const problem = await selfHandshake(contextOptions(options));
  if (problem !== null) throw new Error(problem);
}

/** Decodes the bytes of a PEM file, which may be UTF-16. */
function pemText(name: string, pem: Pem): string {
  try {
    return ArrayBuffer.isView(pem) ? decodeText(pem) : pem;
  } catch (cause) {
    throw new Error(`${name} is not text in ${TEXT_ENCODINGS}; save it as PEM in UTF-8`, { cause });
  }
}

/** A `Buffer` arrives in the node's thread as a `Uint8Array`. */
function authorities(ca: TlsOptions["ca"]): Pem[] {
  return typeof ca === "string" || ArrayBuffer.isView(ca) ? [ca] : [...ca];
}

/** Returns all certificates of a PEM text. Throws if there is none, or one is damaged; `node:tls` would skip it in silence. */
export function certificatesIn(name: string, pem: unknown): [X509Certificate, ...X509Certificate[]] {
  const marks = (part: string): number => part.match(/(BEGIN|END) [A-Z\d ]*CERTIFICATE-/g)?.length ?? 0;
  const text = ArrayBuffer.isView(pem) ? pemText(name, pem as Buffer) : String(pem);
  const parts = text.split(/(?<=END [A-Z\d ]*CERTIFICATE-.*\r?\n)/);
  const [first = "", ...others] = parts.filter((part) => marks(part) > 0);
  const parse = (part: string, position: number): X509Certificate => {
    try {
      if (marks(part) > 2) throw new Error("a BEGIN or END line is damaged");
      return new X509Certificate(part);
    } catch (error) {
      if (others.length === 0) throw notPem(name, "a certificate", text, error);
      const advice = "remove any indentation, and give BEGIN and END lines of their own";
      throw new Error(`certificate ${position} in ${name} is not valid PEM; ${advice}`, { cause: error });
    }
  };
  return [parse(first, 1), ...others.map((part, index) => parse(part, index + 2))];
}

/**
 * Returns the URI that a node's certificate must contain. The URI contains the cluster id, so that one authority can
 * sign certificates for several clusters. Host names in a certificate are ignored. If they counted, a web server with a
 * certificate from the same authority could pose as a node.
 */
function nodeUri(clusterId: string, nodeId: NodeId): string {
  return `rxraft://${clusterId}/${nodeId}`;
}

/** Checks that a certificate's names include `uri`. Returns the problem, or an empty string. */
function nameProblem(alternativeNames: string | undefined, uri: string): string {
  const names = split(alternativeNames ?? "");
  if (names.includes(`URI:${uri}`)) return "";
  return `the certificate names ${names.length === 0 ? "nothing" : names.join(", ").slice(0, 80)}; it must name ${uri}`;
}

/**
 * Splits the subject alternative names, which Node.js joins with commas. Node.js quotes any name that contains a comma
 * or a quote. A forged name such as `"x, URI:rxraft://shop/a, y"` must not be split, or its middle part would pass for
 * a node's URI. So each quoted name is replaced by a placeholder first. A real node's URI is never quoted.
 */
function split(alternativeNames: string): string[] {
  return alternativeNames
    .replaceAll(/"(?:[^"\\]|\\.)*"/g, "(quoted)")
    .split(", ")
    .filter((name) => name !== "");
}
