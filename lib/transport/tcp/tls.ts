import { constants, X509Certificate } from "node:crypto";
import { Socket } from "node:net";
import { createSecureContext, type SecureContextOptions } from "node:tls";
import { messageOf, TransportError } from "../../base/errors.js";
import type { TransportIdentity } from "../../base/ports.js";
import { decodeText } from "../../base/text.js";
import type { NodeId } from "../../core/entry.js";
import type { AcceptOutcome, DialTarget, Sockets, VerifyName } from "./connections.js";
import tls from "node:tls";

const CLOSED_IN_HANDSHAKE = "closed during the TLS handshake";

/**
 * Mutual TLS: each side of a connection checks the other side's certificate. The dialing node checks that the
 * certificate names the peer that it has dialed. The accepting node learns the dialing node's id from the first message
 * (greeting.ts), and then checks that the certificate names this id.
 */
export class TlsSockets implements Sockets {
  readonly isSecure = true;
  readonly #source: TlsSource;
  readonly #identity: TransportIdentity;
  readonly #handshakeTimeoutMs: number;
  /**
   * Performs the TLS handshakes of accepted connections. This server opens no port: the `Listener` accepts the
   * connections, so that `maxConnections` limits the number of handshakes, too.
   */
  readonly #server: tls.Server;
  /** The handshakes in progress, by remote address and port. Each value is the function that settles the handshake. */
  readonly #pending = new Map<string, (socket: tls.TLSSocket | null, reason: string) => void>();
  #options: TlsOptions;
  #context: tls.SecureContext;

  /** @throws {Error} when the certificate does not belong to this node */
  constructor(source: TlsSource, identity: TransportIdentity, handshakeTimeoutMs: number) {
    this.#source = source;
    this.#identity = identity;
    this.#handshakeTimeoutMs = handshakeTimeoutMs;
    this.#options = readTls(source);
    this.#context = this.#contextOf(this.#options);
    // `rejectUnauthorized` is false, because the `Listener` refuses invalid certificates itself (see `#verifierOf`) and
    // tells the other side why.
    const verification = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: handshakeTimeoutMs };
    this.#server = tls
      .createServer({ ...contextOptions(this.#options), ...verification })
      .on("secureConnection", (socket) => {
        const settle = this.#pending.get(remoteEnd(socket));
        if (settle === undefined) socket.on("error", () => undefined).destroy();
        else settle(socket, "");
      })
      .on("tlsClientError", (error, socket) => {
        this.#pending.get(remoteEnd(socket))?.(null, this.#explain(error));
      });
  }

  accept(raw: Socket, outcome: AcceptOutcome): ((reason: string) => void) | null {
    const end = remoteEnd(raw);
    // `#pending` may already hold an older handshake for `end`, in two cases:
    // - The new connection reuses the address and port of the older one.
    // - Both connections were reset. A reset socket has no address or port, so `end` is the same for both.
    // Fail the older handshake now: once its entry is overwritten, nothing could settle it.
    this.#pending.get(end)?.(null, CLOSED_IN_HANDSHAKE);
    const settle = (socket: tls.TLSSocket | null, reason: string, isOurFault = false): void => {
      if (this.#pending.get(end) !== settle) return;
      this.#pending.delete(end);
      raw.off("close", onClose);
      if (socket !== null) {
        outcome.ready(socket, this.#verifierOf(socket));
        return;
      }
      const isSilent = raw.bytesRead === 0 && !isOurFault;
      raw.destroy();
      outcome.failed(reason, isSilent);
    };
    const onClose = (): void => {
      settle(null, CLOSED_IN_HANDSHAKE);
    };
    raw.on("error", () => undefined).on("close", onClose); // the TLS socket or `onClose` reports the failure
    this.#pending.set(end, settle);
    try {
      this.#refresh();
      this.#server.emit("connection", raw);
    } catch (error) {
      settle(null, messageOf(error), true);
      return null;
    }
    return (reason) => settle(null, reason);
  }

  connect(target: DialTarget, peer: NodeId, ready: () => void): Socket {
    try {
      this.#refresh();
    } catch (error) {
      return new Socket().destroy(error instanceof Error ? error : new Error(messageOf(error)));
    }
    const uri = nodeUri(this.#identity.clusterId, peer);
    const checkServerIdentity = (_host: string, { subjectaltname }: tls.PeerCertificate): Error | undefined => {
      const problem = nameProblem(subjectaltname, uri);
      return problem === "" ? undefined : new Error(problem);
    };
    return tls
      .connect({ ...target, secureContext: this.#context, rejectUnauthorized: true, checkServerIdentity }, ready)
      .setNoDelay(true);
  }

  #verifierOf(socket: tls.TLSSocket): VerifyName {
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) return () => "the other side shows no certificate";
    if (!socket.authorized) {
      const problem = String(socket.authorizationError).toLowerCase().replaceAll("_", " ");
      return () => `the certificate is not accepted: ${problem}`;
    }
    return (claimed) => nameProblem(certificate.subjectAltName, nodeUri(this.#identity.clusterId, claimed));
  }

  /**
   * Replaces the certificates if the `TlsSource` function returns a new object.
   * @throws {Error} when the new options are invalid. New connections fail until the options are valid again.
   */
  #refresh(): void {
    const options = readTls(this.#source);
    if (options === this.#options) return;
    this.#context = this.#contextOf(options);
    this.#server.setSecureContext(contextOptions(options));
    this.#options = options;
  }

  #contextOf(options: TlsOptions): tls.SecureContext {
    checkNodeTls(options, this.#identity);
    return tls.createSecureContext(contextOptions(options));
  }

  #explain(error: NodeJS.ErrnoException): string {
    switch (error.code) {
      case "ERR_SSL_WRONG_VERSION_NUMBER":
      case "ERR_SSL_HTTP_REQUEST":
        return "a connection without TLS; this node requires TLS";
      case "ERR_TLS_HANDSHAKE_TIMEOUT":
        return `no TLS handshake within ${this.#handshakeTimeoutMs} ms`;
      case "ECONNRESET":
        return CLOSED_IN_HANDSHAKE;
      default:
        return `the TLS handshake failed: ${(error.code ?? error.message)
          .replace(/^ERR_SSL_/, "")
          .toLowerCase()
          .replaceAll("_", " ")}`;
    }
  }
}

function remoteEnd({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress ?? ""} ${remotePort ?? ""}`;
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
 * The TLS options, or a function that returns them. The function is called before every new connection. When it returns
 * a new object, the certificates are replaced. If the node runs in its own thread (`isolate`), the function is polled
 * once a second instead of once per connection. If the function throws, new connections fail with that error until a
 * later call succeeds. Open connections and the node keep working.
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
    ca: authorities(ca).map(pemText),
    cert: pemText(cert),
    key: pemText(key),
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
  for (const each of list) certificateIn("ca", each);
  const own = certificateIn("cert", options.cert);
  if (own.ca)
    throw new Error(
      "cert is the certificate of an authority (CA:TRUE); its key could sign for every node. Give the node a certificate of its own",
    );
  // `createSecureContext` accepts a missing key, but every handshake would fail.
  if (((options as Partial<TlsOptions>).key ?? "") === "")
    throw new Error("key is missing; give the private key of cert");
  try {
    createSecureContext(contextOptions(options));
  } catch (error) {
    throw new Error(`key does not fit cert: ${messageOf(error)}`, {
      cause: error,
    });
  }
  return own;
}

/** Like `checkTls`, but also checks that the certificate names the node. */
export function checkNodeTls(
  options: TlsOptions,
  { clusterId, nodeId }: Pick<TransportIdentity, "clusterId" | "nodeId">,
): void {
  const problem = nameProblem(checkTls(options).subjectAltName, nodeUri(clusterId, nodeId));
  if (problem !== "") throw new TransportError(`the TLS options are not those of this node: ${problem}`);
}

/** Decodes the bytes of a PEM file, which may be UTF-16. */
export function pemText(pem: Pem): string {
  return ArrayBuffer.isView(pem) ? decodeText(pem) : pem;
}

function authorities(ca: TlsOptions["ca"]): Pem[] {
  return typeof ca === "string" || Buffer.isBuffer(ca) ? [ca] : [...ca];
}

/** Returns the first certificate in a PEM text. Throws if there is none; `node:tls` would not report this. */
function certificateIn(name: string, pem: Pem): X509Certificate {
  try {
    return new X509Certificate(pemText(pem));
  } catch (error) {
    throw new Error(`${name} is not a certificate in PEM`, { cause: error });
  }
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
