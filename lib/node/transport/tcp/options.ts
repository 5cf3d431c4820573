import { isIP } from "node:net";
import { isLoopback, parseAddress } from "../../../base/address.js";
import { refuseUnknownOptions, type Rule, settingsOf, unknownOptions, whole } from "../../../base/check.js";
import { ConfigError, type ConfigProblem, messageOf } from "../../../base/errors.js";
import { parseSecrets, readSecret, SECRET_RULE, type SecretSource } from "./secret.js";
import { checkTls, readTls, type TlsSource } from "./tls.js";

export { addressProblems } from "./addresses.js";
import type { Timers } from "../../../base/real-clock.js";

/** Options of `TcpTransport`. The defaults suit a few nodes in one region. */
export interface TcpTransportOptions {
  /**
   * The address to listen on, as `host:port` or `[ipv6]:port`. Port 0 selects a free port; `transport.address` then
   * contains the actual port.
   */
  readonly listen: string;
  /**
   * Encrypts and authenticates all connections with a text that all nodes share. Without `secret` or `tls`, the
   * transport listens only on loopback. The secret `"none"` leaves the port open to anybody.
   */
  readonly secret?: SecretSource | undefined;
  /** Like `secret`, but with a certificate for each node. Either all nodes of the cluster use certificates, or none. */
  readonly tls?: TlsSource;
  /**
   * The maximum size of a message that is sent or accepted. Must be the same on every node. It also limits the options
   * `maxCommandBytes` and `maxAppendBytes` of the node. Default 64 MiB + 64 KiB.
   */
  readonly maxFrameBytes?: number;
  /**
   * The maximum size of a send queue. Each peer has two queues: one for urgent messages, such as heartbeats and votes,
   * and one for bulk messages, such as appends and snapshots. A message that does not fit into its queue is dropped and
   * counted. An empty queue accepts a message of any size. Default 32 MiB.
   *
   * If the receiver is not a known peer, such as a new server, its queues hold at most 1 MiB each.
   */
  readonly maxQueueBytes?: number;
  /**
   * Once a socket has buffered this many bytes, further bulk messages wait in the send queue, where heartbeats can
   * overtake them. Default 256 KiB.
   */
  readonly maxSocketBytes?: number;
  /**
   * The wait before the first attempt to reconnect, in ms. The wait doubles after every failed attempt. Each wait is
   * shortened at random, by up to a half. Default 50.
   */
  readonly reconnectMinMs?: number;
  /** The longest wait between two attempts to connect. Default 1000. */
  readonly reconnectMaxMs?: number;
  /**
   * The maximum time for opening a connection, including the greetings in which both nodes identify themselves. With
   * TLS, the accepting node applies this limit twice: first to the TLS handshake, then to the greeting. Default 3000.
   */
  readonly handshakeTimeoutMs?: number;
  /** Time between two pings on each connection. Default 1000. */
  readonly pingIntervalMs?: number;
  /** A connection is closed when nothing has arrived in this many ping intervals. Default 3. */
  readonly maxSilentIntervals?: number;
  /**
   * The maximum number of accepted connections. When this number is reached, the transport makes room for a new
   * connection: it closes a connection from a node that has not identified itself yet, or else from a node that is not
   * a peer. If all connections belong to peers, the new connection is closed. Default 256.
   */
  readonly maxConnections?: number;
}

/** The checked options, with all defaults filled in. */
export interface TcpSettings extends Required<Omit<TcpTransportOptions, "listen" | "secret" | "tls">> {
  readonly host: string;
  readonly port: number;
  readonly secret: SecretSource | null;
  readonly tls: TlsSource | null;
  readonly timers: Timers;
}

const NUMBERS = {
  maxFrameBytes: whole({ min: 1024, max: 1 << 30 }, (64 << 20) + (64 << 10)),
  maxQueueBytes: whole({ min: 1024, max: 2 ** 40 }, 32 << 20),
  maxSocketBytes: whole({ min: 64 << 10, max: 1 << 30 }, 256 << 10),
  reconnectMinMs: whole({ min: 1, max: 3_600_000 }, 50),
  reconnectMaxMs: whole({ min: 1, max: 3_600_000 }, 1000),
  handshakeTimeoutMs: whole({ min: 1, max: 3_600_000 }, 3000),
  pingIntervalMs: whole({ min: 1, max: 3_600_000 }, 1000),
  maxSilentIntervals: whole({ min: 1, max: 1000 }, 3),
  maxConnections: whole({ min: 1, max: 65_536 }, 256),
} satisfies Record<Exclude<keyof TcpTransportOptions, "listen" | "secret" | "tls">, Rule<number>>;

export const DEFAULT_TCP_OPTIONS: Readonly<Required<Omit<TcpTransportOptions, "listen" | "secret" | "tls">>> =
  Object.freeze(settingsOf({}, NUMBERS, []));

/** Checks the options and fills in the defaults. @throws {ConfigError} that lists all wrong options */
export function tcpSettings(options: TcpTransportOptions): TcpSettings {
  refuseUnknownOptions(options, ["listen", "secret", "tls", ...Object.keys(NUMBERS)]);
  const problems: ConfigProblem[] = [];
  const address = parseAddress(options.listen);
  if (address === null)
    problems.push({ option: "listen", value: options.listen, allowed: "host:port or [ipv6]:port, port 0 to 65535" });
  const numbers = settingsOf(options, NUMBERS, problems);
  if (numbers.reconnectMaxMs < numbers.reconnectMinMs) {
    problems.push({
      option: "reconnectMaxMs",
      value: numbers.reconnectMaxMs,
      allowed: `at least reconnectMinMs, ${numbers.reconnectMinMs}`,
    });
  }
  const { secret, tls = null } = options;
  if (secret !== undefined) problems.push(...secretProblems(secret, tls !== null));
  if (tls !== null) problems.push(...tlsProblems(tls));
  // Only the transport's start tells where a host name leads.
  if (address !== null && isIP(address.host) !== 0) problems.push(...openPortProblems(address.host, { secret, tls }));
  if (problems.length > 0 || address === null) throw new ConfigError(problems);
  return { ...numbers, ...address, secret: secret ?? null, tls, timers: globalThis };
}

/** @param ip on which the transport listens. */
export function openPortProblems(ip: string, { secret, tls }: Record<"secret" | "tls", unknown>): ConfigProblem[] {
  if (isLoopback(ip) || (secret ?? tls ?? null) !== null) return [];
  const allowed = `${SECRET_RULE}, because whoever reaches the Raft port on ${ip} could otherwise read and change all data. Give all members the same one (with rxraft serve: --secret-file or RXRAFT_SECRET). While other members still run without a secret, give "<secret>,none"`;
  return [{ option: "secret", value: undefined, allowed }];
}

function secretProblems(source: SecretSource, hasTls: boolean): ConfigProblem[] {
  const problem = (allowed: string): ConfigProblem[] => [{ option: "secret", value: "(hidden)", allowed }];
  if (hasTls) return problem("either secret or tls, because each of them protects the connections alone");
  try {
    const { allowsNone } = parseSecrets(readSecret(source));
    if (allowsNone || !("bun" in process.versions || "deno" in process.versions)) return [];
    return problem(
      `"none" on Bun and Deno, whose TLS has no pre-shared keys; run the members on Node.js, or on Deno with the option tls`,
    );
  } catch (error) {
    return problem(`${SECRET_RULE}; but ${messageOf(error)}`);
  }
}

function tlsProblems(source: TlsSource): ConfigProblem[] {
  try {
    const tls = readTls(source);
    const problems = unknownOptions(tls, ["ca", "cert", "key", "passphrase"], "tls");
    if (problems.length === 0) checkTls(tls);
    return problems;
  } catch (error) {
    const reason = messageOf(error);
    // `value` appears in the error message. The option's real value contains the private key, so show the reason
    // instead.
    return [
      {
        option: "tls",
        value: reason,
        allowed: "a matching ca, cert and key in PEM format, not the paths of their files",
      },
    ];
  }
}
