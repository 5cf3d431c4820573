import type { Socket } from "node:net";
import { crc32 } from "node:zlib";
import { messageOf } from "../../../base/errors.js";
import type { TransportIdentity } from "../../../base/ports.js";
import { isValidId, type NodeId } from "../../../core/entry.js";
import { ANOTHER_CLUSTER } from "../../../core/identity.js";
import type { TcpSettings } from "./options.js";

/**
 * The first message on a connection, in each direction. The dialing node sends its greeting first. The accepting node
 * answers with a greeting of its own. To refuse the connection, the accepting node puts the reason in `refusal`. In all
 * other greetings, `refusal` is empty.
 *
 * ```
 * 'RXRF' │ version │ length │ checksum │ history │ clusterId │ from │ to │ refusal
 * 4 B    │ 1 B     │ 2 B    │ 4 B      │ 8 B     │ four texts, each preceded by one byte with its length
 * ```
 *
 * The length covers all later fields. The checksum is the CRC-32 of the fields after it. The first three fields have
 * the same layout in every version of the protocol, so that a node can always detect a version mismatch.
 */
export interface Greeting {
  /**
   * A random number that is chosen when a cluster is founded or recovered. It tells apart two clusters with the same
   * `clusterId`. 0 if the sender doesn't know the number yet.
   */
  readonly history: number;
  readonly clusterId: string;
  readonly from: NodeId;
  readonly to: NodeId;
  readonly refusal: string;
}

const PROTOCOL_VERSION = 5;

const MAGIC = Buffer.from("RXRF", "latin1");
/** The first byte of a TLS connection. */
export const TLS_HANDSHAKE = 0x16;

const HEADER_BYTES = 7;
const CHECKSUM_BYTES = 4;
/** The position of the first text in the body, after the checksum and the history id. */
const TEXTS_AT = CHECKSUM_BYTES + 8;
const MAX_BODY_BYTES = TEXTS_AT + 4 * 256;

/** Thrown when a greeting has another version of the protocol. */
export class OtherVersionError extends Error {
  override readonly name = "OtherVersionError";

  constructor(readonly version: number) {
    super(
      `protocol version ${version}; this build speaks ${PROTOCOL_VERSION}; upgrade rxraft on the node with the lower number`,
    );
  }
}

/** Returns this node's greeting to the node `to`. It is used both to open and to accept a connection. */
export function greetingTo(to: NodeId, own: TransportIdentity): Greeting {
  return { history: own.history?.() ?? 0, clusterId: own.clusterId, from: own.nodeId, to, refusal: "" };
}

export function encodeGreeting({ history, clusterId, from, to, refusal }: Greeting): Buffer {
  const texts = [clusterId, from, to, refusal].flatMap((text) => {
    const bytes = Buffer.from(text, "utf8").subarray(0, 255);
    return [Buffer.of(bytes.length), bytes];
  });
  const body = Buffer.concat([Buffer.alloc(TEXTS_AT), ...texts]);
  body.writeBigUInt64BE(BigInt(history), CHECKSUM_BYTES);
  body.writeUInt32BE(crc32(body.subarray(CHECKSUM_BYTES)));
  return Buffer.concat([header(body.length), body]);
}

/**
 * Encodes a greeting without a body. It is the reply to a version mismatch, and carries only this node's protocol
 * version.
 */
export function encodeVersion(): Buffer {
  return header(0);
}

function header(bodyBytes: number): Buffer {
  const bytes = Buffer.alloc(HEADER_BYTES);
  MAGIC.copy(bytes);
  bytes[4] = PROTOCOL_VERSION;
  bytes.writeUInt16BE(bodyBytes, 5);
  return bytes;
}

/**
 * Reads a greeting. Returns null if more bytes must arrive. Checks each field of the header as soon as it arrives, and
 * does not wait for the body if the header is invalid.
 * @throws {Error} when the bytes are not a greeting, have another version, or are damaged
 */
export function readGreeting(bytes: Buffer): { readonly greeting: Greeting; readonly rest: Buffer } | null {
  const known = Math.min(bytes.length, MAGIC.length);
  if (bytes[0] === TLS_HANDSHAKE) throw new Error("a TLS connection; this node has neither a secret nor certificates");
  if (bytes.compare(MAGIC, 0, known, 0, known) !== 0) throw new Error("not an rxraft connection");
  const version = bytes[4];
  if (version !== undefined && version !== PROTOCOL_VERSION) throw new OtherVersionError(version);
  if (bytes.length < HEADER_BYTES) return null;
  const length = bytes.readUInt16BE(5);
  if (length > MAX_BODY_BYTES) throw new Error(`greeting of ${length} bytes; at most ${MAX_BODY_BYTES}`);
  if (bytes.length < HEADER_BYTES + length) return null;

  const body = bytes.subarray(HEADER_BYTES, HEADER_BYTES + length);
  if (length < CHECKSUM_BYTES) throw new Error("malformed greeting");
  if (body.readUInt32BE() !== crc32(body.subarray(CHECKSUM_BYTES)))
    throw new Error("damaged on the way: the checksum of the greeting does not match");
  const texts: string[] = [];
  for (let at = TEXTS_AT; at < body.length;) {
    const end = at + 1 + (body[at] as number); // at < body.length
    if (end > body.length || texts.length === 4) throw new Error("malformed greeting");
    texts.push(body.toString("utf8", at + 1, end));
    at = end;
  }
  const [clusterId, from, to, refusal] = texts;
  if (clusterId === undefined || from === undefined || to === undefined || refusal === undefined)
    throw new Error("malformed greeting");
  if (!isValidId(from)) throw new Error("greeting from an invalid node id");
  const history = Number(body.readBigUInt64BE(CHECKSUM_BYTES));
  return { greeting: { history, clusterId, from, to, refusal }, rest: bytes.subarray(HEADER_BYTES + length) };
}

/** Returns the reason to refuse a greeting, or an empty string if the greeting is acceptable. */
export function refusalOf(greeting: Greeting, own: TransportIdentity): string {
  if (greeting.clusterId !== own.clusterId) return "another cluster id";
  if (greeting.to !== own.nodeId) return "meant for another node";
  if (greeting.from === own.nodeId) return "both nodes have the same id";
  const history = own.history?.() ?? 0;
  if (history !== 0 && greeting.history !== 0 && greeting.history !== history) return ANOTHER_CLUSTER;
  return "";
}

interface GreetingOutcome {
  /**
   * Called when a greeting has arrived. `rest` holds the bytes that have arrived after the greeting. From now on, this
   * callback is responsible for the socket.
   */
  greeted(greeting: Greeting, rest: Buffer): void;
  /**
   * Called when the wait has ended without a valid greeting, or when `greeted` has thrown. The socket is closed.
   * `isSilent` is true if no byte has arrived.
   */
  failed(reason: string, isSilent: boolean): void;
}

/**
 * Waits for the other side's greeting, for `handshakeTimeoutMs` at most. Then reports the result to `outcome`.
 * If the greeting has another protocol version, tells the other side the version of this node. Returns a function that
 * ends the wait early and closes the socket.
 */
export function awaitGreeting(
  socket: Socket,
  { handshakeTimeoutMs: timeoutMs, timers }: Pick<TcpSettings, "handshakeTimeoutMs" | "timers">,
  outcome: GreetingOutcome,
): (reason: string) => void {
  let received: Buffer = Buffer.alloc(0);
  let error = "";
  let isDone = false;
  const timer = timers.setTimeout(() => {
    fail(`no greeting within ${timeoutMs} ms`);
  }, timeoutMs);

  const settle = (): boolean => {
    if (isDone) return false;
    isDone = true;
    timers.clearTimeout(timer);
    socket.off("data", onData).off("error", onError).off("close", onClose);
    return true;
  };
  const fail = (reason: string): void => {
    if (settle()) close(reason, null);
  };
  const close = (reason: string, answer: Uint8Array | null): void => {
    socket.on("error", () => undefined);
    if (answer === null) socket.destroy();
    else socket.end(answer, () => socket.destroy());
    outcome.failed(reason, received.length === 0);
  };
  const onData = (chunk: Buffer): void => {
    received = received.length === 0 ? chunk : Buffer.concat([received, chunk]);
    try {
      const read = readGreeting(received);
      if (read !== null && settle()) outcome.greeted(read.greeting, read.rest);
    } catch (cause) {
      settle();
      close(messageOf(cause), cause instanceof OtherVersionError ? encodeVersion() : null);
    }
  };
  const onError = (cause: Error): void => {
    error = messageOf(cause);
  };
  const onClose = (): void => {
    fail(error === "" ? "closed before the greeting" : error);
  };
  socket.on("data", onData).on("error", onError).on("close", onClose);
  return fail;
}
