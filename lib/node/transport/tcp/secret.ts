import { constants, hkdfSync } from "node:crypto";
import type { Socket } from "node:net";
import tls from "node:tls";
import { ConfigError } from "../../../base/errors.js";
import type { TransportIdentity } from "../../../base/ports.js";
import { warn } from "../../../base/warning.js";
import type { Timers } from "../../../base/real-clock.js";
import { Handshakes } from "./handshakes.js";
import { type AcceptOutcome, type Dial, plainSockets, type Sockets, type VerifyName } from "./sockets.js";

/**
 * A text that all nodes of a cluster share, such as the output of `openssl rand -hex 32`, or a function that returns it.
 *
 * To change the secret node by node, list the new and the old one, separated by a comma or a line break. The word
 * `none` in the list stands for nodes without a secret; while it is there, the port is not protected. A `#`
 * at the start of a line or after a space begins a comment.
 *
 * The function is called once a second, and may be called before each new connection. When a secret leaves the list,
 * its connections close. If the function throws or returns an invalid text, new connections fail with that error.
 */
export type SecretSource = string | (() => string);

const NONE = "none";
const MIN_LENGTH = 32;
const MIN_DISTINCT_CHARACTERS = 6;
const MAX_SECRETS = 4;

/** Anybody who has seen one handshake can test guesses offline, so a secret must be too long to guess. */
export const SECRET_RULE = `at least ${MIN_LENGTH} random characters without a comma, such as the output of \`openssl rand -hex 32\``;

/** In Node.js, a pre-shared key needs SHA-256. Without tickets, no earlier session can stand in for the key. */
const CONTEXT: tls.SecureContextOptions = {
  minVersion: "TLSv1.3",
  ciphers: "TLS_AES_128_GCM_SHA256",
  secureOptions: constants.SSL_OP_NO_TICKET,
};

const UNKNOWN_SECRET = "the other side has another secret; give all nodes the same secret";
const NO_SECRET = "the other side has not shown the secret; give all nodes the same secret";
const SECRET_REQUIRED = "this node requires the cluster's secret; give all nodes the same secret";
const SECRET_REMOVED = "the secret of this connection was removed";
const ROTATION =
  'If a running cluster has this text, any edit changes the key, so rotate it: give each member "<new>,<old text>", and in a second round "<new>"';

interface Key {
  /** Tells the accepting node which of its keys to use. It travels unencrypted. */
  readonly identity: string;
  readonly psk: Buffer;
}

/**
 * TLS 1.3 with a pre-shared key (RFC 8446 §2.2): each side proves that it knows the secret. Whoever does may use any
 * node id.
 *
 * If the other side does not take the key, TLS falls back to certificates. So the server has no certificate, the client
 * trusts none, and both check after the handshake that the key was used.
 */
export class SecretSockets implements Sockets {
  dials: Sockets["dials"] = plainSockets.dials;
  readonly #source: SecretSource;
  /** A node that has started with a mistaken secret must be able to list it beside its successor. */
  readonly #toleratesMistakes: boolean;
  readonly #handshakes: Handshakes;
  readonly #context = tls.createSecureContext({ ...CONTEXT, ca: [] });
  /** The identity that each accepted connection has offered last. */
  readonly #offers = new WeakMap<tls.TLSSocket, string>();
  #text: string | null = null;
  #keys: readonly Key[] = [];
  #allowsNone = false;

  /** @throws {Error} when the secret is invalid */
  constructor(source: SecretSource, handshakeTimeoutMs: number, identity: TransportIdentity, timers: Timers) {
    this.#source = source;
    const { mistake } = parseSecrets(readSecret(source));
    if (mistake !== null) refuseOrWarn(mistake, identity);
    this.#toleratesMistakes = mistake !== null;
    this.refresh();
    const pskCallback = (socket: tls.TLSSocket, identity: string): Buffer | null => {
      this.#offers.set(socket, identity);
      return this.#keyOf(identity)?.psk ?? null;
    };
    const server = tls.createServer({ ...CONTEXT, pskCallback, handshakeTimeout: handshakeTimeoutMs });
    this.#handshakes = new Handshakes(server, handshakeTimeoutMs, timers, {
      secure: (socket) => this.#verifierOf(socket),
      plain: () => this.#distrustOfPlain(),
      explain: (socket, { code }) => {
        const offer = this.#offers.get(socket);
        if (offer !== undefined) return this.#keyOf(offer) === undefined ? UNKNOWN_SECRET : undefined;
        return code === "ERR_SSL_NO_SUITABLE_SIGNATURE_ALGORITHM" ? NO_SECRET : undefined;
      },
    });
  }

  get isProtected(): boolean {
    return !this.#allowsNone;
  }

  refresh(): void {
    const text = readSecret(this.#source);
    if (text === this.#text) return;
    const { secrets, allowsNone, mistake } = parseSecrets(text);
    if (mistake !== null && !this.#toleratesMistakes) throw new Error(mistake);
    const [first, ...others] = secrets;
    const keys = [keyFrom(first), ...others.map(keyFrom)] as const;
    const plain = allowsNone ? [{ ...plainSockets.dials[0], distrust: () => this.#distrustOfPlain() }] : [];
    this.dials = [this.#dialWith(keys[0]), ...keys.slice(1).map((key) => this.#dialWith(key)), ...plain];
    this.#text = text;
    this.#keys = keys;
    this.#allowsNone = allowsNone;
  }

  accept(raw: Socket, outcome: AcceptOutcome): (reason: string) => void {
    return this.#handshakes.accept(raw, outcome);
  }

  #dialWith(key: Key): Dial {
    const options = { secureContext: this.#context, rejectUnauthorized: true, pskCallback: () => key };
    return {
      connect: (target, _peer, ready) => {
        const socket = tls.connect({ ...target, ...options }, () => {
          if (hasUsedKey(socket)) ready();
          else socket.destroy(new Error(NO_SECRET));
        });
        return socket.setNoDelay(true);
      },
      distrust: () => this.#distrustOf(key.identity),
      explain: (error) => {
        if (error.includes("alert handshake failure")) return UNKNOWN_SECRET;
        if (error.includes("certificate")) return "the peer uses certificates instead of a secret";
        const hasHungUp = /before secure TLS connection|ECONNRESET/.test(error);
        return hasHungUp ? "closed during the TLS handshake, as by a peer that stops or has no secret" : error;
      },
    };
  }

  #verifierOf(socket: tls.TLSSocket): VerifyName {
    const identity = this.#offers.get(socket);
    return identity !== undefined && hasUsedKey(socket) ? () => this.#distrustOf(identity) : () => NO_SECRET;
  }

  #distrustOf(identity: string): string {
    return this.#keyOf(identity) === undefined ? SECRET_REMOVED : "";
  }

  #distrustOfPlain(): string {
    return this.#allowsNone ? "" : SECRET_REQUIRED;
  }

  #keyOf(identity: string): Key | undefined {
    return this.#keys.find((key) => key.identity === identity);
  }
}

/** Earlier releases took such a text. Its correction is another key, with which the peers would lock this node out. */
function refuseOrWarn(mistake: string, { hasData, onWarning }: TransportIdentity): void {
  if (hasData !== true) {
    const allowed = `${SECRET_RULE}; but ${mistake}. ${ROTATION}. An empty node can join with <new> after the first round`;
    throw new ConfigError([{ option: "secret", value: "(hidden)", allowed }]);
  }
  const code = "RXRAFT_SUSPICIOUS_SECRET";
  const message = `${mistake}. This node uses the text as it is. ${ROTATION}`;
  warn(code, message);
  onWarning?.(code, message);
}

/** OpenSSL treats a pre-shared key as a resumed session. */
function hasUsedKey(socket: tls.TLSSocket): boolean {
  return socket.isSessionReused() && socket.getPeerX509Certificate() === undefined;
}

/** This derivation is part of the wire format: nodes of different releases must get the same key. */
function keyFrom(secret: string): Key {
  const derive = (purpose: string, bytes: number): Buffer =>
    Buffer.from(hkdfSync("sha256", secret, "rxraft secret 1", purpose, bytes));
  return { identity: derive("identity", 16).toString("hex"), psk: derive("key", 32) };
}

/** @throws {Error} when the source throws, or gives something else than a text */
export function readSecret(source: SecretSource): string {
  const text: unknown = typeof source === "function" ? source() : source;
  if (typeof text !== "string") throw new Error("the secret is not a string");
  return text;
}

interface Secrets {
  readonly secrets: readonly [string, ...string[]];
  readonly allowsNone: boolean;
  /** Says why a secret that would work seems to be meant as something else. */
  readonly mistake: string | null;
}

/** @throws {Error} that says what is wrong, without quoting the text */
export function parseSecrets(text: string): Secrets {
  // Without comments, a long remark in a file would pass for a secret.
  const uncommented = text.replaceAll(/(^|\s)#.*/g, "");
  const parts = uncommented.split(/[,\r\n]/).flatMap((part) => part.trim() || []);
  const mistakes: string[] = [];
  for (const [index, part] of parts.entries()) {
    if (part === NONE) continue;
    const name = parts.length === 1 ? "the secret" : `secret ${index + 1} of the ${parts.length} in the list`;
    const mistake = mistakeIn(part);
    if (mistake !== null) mistakes.push(`${name} ${mistake}`);
    if (part.length < MIN_LENGTH) throw new Error(`${name} ${mistake ?? "is too short"}`);
    if (new Set(part).size < MIN_DISTINCT_CHARACTERS) throw new Error(`${name} is easy to guess`);
  }
  const [first, ...others] = parts.filter((part) => part !== NONE);
  if (first === undefined) throw new Error(parts.length === 0 ? "the secret is empty" : `"${NONE}" is the only secret`);
  if (others.length >= MAX_SECRETS) throw new Error(`the list has more than ${MAX_SECRETS} secrets`);
  return { secrets: [first, ...others], allowsNone: parts.includes(NONE), mistake: mistakes[0] ?? null };
}

/** Base64 may begin with two slashes, but has no spaces. */
const REMARK = /^(\/\/|\/\*|<!--).*\s|^(;+|--|REM)\s|\s(\/\/|\/\*)\s/;
/** A name in capitals, or any name before a whole secret. Base64 has `=` only at its end. */
const ASSIGNMENT = /^(export\s+)?([A-Z][A-Z\d_]{2,}=(?!=*$)|[A-Za-z_][\w.-]*\s*=\s*["']?[\w+/-]{32,}=*["']?$)/;

/** Says what else a text seems to be. It would work as a secret, but anybody may know it, or no other node does. */
function mistakeIn(part: string): string | null {
  if (REMARK.test(part)) return "looks like a remark, or ends with one; begin a remark with #";
  if (ASSIGNMENT.test(part)) return "looks like NAME=value; give only the value";
  const isList = part.split(/\s+/).filter((word) => word.length >= MIN_LENGTH).length > 1;
  return isList ? "looks like a list; separate secrets with a comma or a line break" : null;
}
