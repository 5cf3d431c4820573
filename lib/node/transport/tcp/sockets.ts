import net, { type LookupFunction, type Socket } from "node:net";
import type { NodeId } from "../../../core/entry.js";
import type { Validity } from "./certificate-expiry.js";

/** Opens sockets: unprotected (`plainSockets`), with certificates (`TlsSockets`) or with a secret (`SecretSockets`). */
export interface Sockets {
  /** True if the other side of every connection must prove that it belongs to the cluster. */
  readonly isProtected: boolean;
  /** The lifetimes of the certificates in use, those of the authorities included. */
  readonly validities?: readonly Validity[];
  /** The ways to connect to a peer. If the peer hangs up on one of them, the dialer tries the next. */
  readonly dials: readonly [Dial, ...Dial[]];
  /**
   * Takes up renewed certificates or secrets.
   * @throws {Error} when they can't be read or are invalid. The previous ones then stay in place.
   */
  refresh(): void;
  /**
   * Performs the TLS handshake of an accepted connection, if TLS is used, and reports the result to `outcome`.
   * @returns a function that aborts the handshake: it closes the connection and passes its argument to
   * `outcome.failed`. Null if `outcome` has already been called.
   */
  accept(raw: Socket, outcome: AcceptOutcome): ((reason: string) => void) | null;
}

export interface Dial {
  /** Connects to a peer. Calls `ready` when data may be written. After a failure, the socket emits `error`. */
  connect(target: DialTarget, peer: NodeId, ready: () => void): Socket;
  /** Returns why connections that were opened in this way are no longer trusted, or an empty string. */
  distrust(): string;
  /** Turns the error of a connection that has closed before the peer's greeting into its cause. */
  explain?(error: string): string;
}

export interface DialTarget {
  readonly host: string;
  readonly port: number;
  readonly lookup: LookupFunction;
}

/** The outcome of accepting a connection. One of the two functions is called, once. */
export interface AcceptOutcome {
  /** Called when `socket` is ready for data. */
  ready(socket: Socket, verifyName: VerifyName): void;
  /**
   * Called when the connection was closed before it was ready. `isSilent` is true if the failure is not worth
   * reporting, because the other side has sent nothing.
   */
  failed(reason: string, isSilent: boolean): void;
}

/**
 * Checks that the other side is entitled to the node id `claimed`. Returns the problem, or an empty string. The answer
 * may change after `Sockets.refresh`.
 */
export type VerifyName = (claimed: NodeId) => string;

/** Sockets without TLS. The other side may use any node id. */
export const plainSockets: Sockets = Object.freeze<Sockets>({
  isProtected: false,
  dials: [{ connect: (target, _peer, ready) => net.connect({ ...target, noDelay: true }, ready), distrust: () => "" }],
  refresh: () => undefined,
  accept: (raw, outcome) => {
    outcome.ready(raw, () => "");
    return null;
  },
});
