import type { Socket } from "node:net";
import type { Server, TLSSocket } from "node:tls";
import type { Timers } from "../../../base/real-clock.js";
import { TLS_HANDSHAKE } from "./greeting.js";
import type { AcceptOutcome, VerifyName } from "./sockets.js";

const CLOSED_IN_HANDSHAKE = "closed during the TLS handshake";

/** The secured socket, the reason of a failure, or null for a connection that does not begin with TLS. */
type Result = TLSSocket | string | null;

/** Says who may use a connection. */
interface Verifiers {
  secure(socket: TLSSocket): VerifyName;
  /** For a connection that does not begin with TLS. Its greeting is read anyway, so that a refusal can say why. */
  plain: VerifyName;
  /** Returns the cause of a failed handshake, if it is known better than from the error. */
  explain?(socket: TLSSocket, error: NodeJS.ErrnoException): string | undefined;
}

/**
 * Performs the TLS handshakes of accepted connections. Its server opens no port: the `Listener` accepts the
 * connections, so that `maxConnections` limits the number of handshakes, too.
 */
export class Handshakes {
  /** The handshakes in progress, by remote address and port. Each value is the function that settles the handshake. */
  readonly #pending = new Map<string, (result: Result) => void>();

  constructor(
    private readonly server: Server,
    private readonly timeoutMs: number,
    private readonly timers: Timers,
    private readonly verifiers: Verifiers,
  ) {
    server
      .on("secureConnection", (socket) => {
        const settle = this.#pending.get(remoteEnd(socket));
        if (settle === undefined) socket.on("error", () => undefined).destroy();
        else settle(socket);
      })
      .on("tlsClientError", (error, socket) => {
        this.#pending.get(remoteEnd(socket))?.(verifiers.explain?.(socket, error) ?? explain(error));
      });
  }

  /** See `Sockets.accept`. */
  accept(raw: Socket, outcome: AcceptOutcome): (reason: string) => void {
    const end = remoteEnd(raw);
    // `#pending` may already hold an older handshake for `end`, in two cases:
    // - The new connection reuses the address and port of the older one.
    // - Both connections were reset. A reset socket has no address or port, so `end` is the same for both.
    // Fail the older handshake now: once its entry is overwritten, nothing could settle it.
    this.#pending.get(end)?.(CLOSED_IN_HANDSHAKE);
    let isSilent = true;
    const settle = (result: Result): void => {
      if (this.#pending.get(end) !== settle) return;
      this.#pending.delete(end);
      this.timers.clearTimeout(timer);
      raw.off("close", onClose).off("data", onFirstBytes);
      if (typeof result === "string") {
        raw.destroy();
        outcome.failed(result, isSilent);
      } else if (result === null) outcome.ready(raw, this.verifiers.plain);
      else outcome.ready(result, this.verifiers.secure(result));
    };
    const onClose = (): void => settle(CLOSED_IN_HANDSHAKE);
    const onFirstBytes = (bytes: Buffer): void => {
      isSilent = false;
      raw.pause().unshift(bytes);
      if (bytes[0] === TLS_HANDSHAKE) return void this.server.emit("connection", raw);
      settle(null);
      raw.resume();
    };
    const timer = this.timers.setTimeout(settle, this.timeoutMs, `no TLS handshake within ${this.timeoutMs} ms`);
    raw.on("error", () => undefined); // the TLS socket or `onClose` reports the failure
    raw.on("close", onClose).once("data", onFirstBytes);
    this.#pending.set(end, settle);
    return settle;
  }
}

function explain({ code, message }: NodeJS.ErrnoException): string {
  if (code === "ECONNRESET") return CLOSED_IN_HANDSHAKE;
  const cause = (code ?? message).replace(/^ERR_SSL_/, "");
  return `the TLS handshake failed: ${cause.toLowerCase().replaceAll("_", " ")}`;
}

function remoteEnd({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress ?? ""} ${remotePort ?? ""}`;
}
