import { ByteReader, concatBytes } from "../../base/chunks.js";
import { messageOf } from "../../base/errors.js";
import { bytesCodec, type Codec, encodeToBytes, prepareCommand, type StateMachine } from "../../base/ports.js";
import type { Entry } from "../../core/entry.js";
import { sessionCodec, UNCHECKED } from "../../store/sessions/session-codec.js";
import { isSessionCommand } from "../../store/sessions/session-command.js";
import { DEFAULT_SESSION_LIMITS, type SessionLimits } from "../../store/sessions/session-limits.js";

/** The parts of a node that give its stored bytes their meaning. */
export interface Application {
  readonly stateMachine: StateMachine<unknown, unknown, never, unknown>;
  readonly commandCodec: Codec<unknown>;
}

/*
 * Client sessions in a directory of version 2. The fields in brackets are today's, and were missing (see session-machine.ts and
 * session-table.ts):
 *
 *   openSession   1  wallTime  [sessionTimeoutMs  maxSessions  maxResultsPerSession]
 *   command       2  wallTime  session  ackedThrough  sequence  [version]  command…
 *   plain         5  [version]  command…
 *
 *   table header  'RXSE'  version 1  [neededVersion]  time  skippedFrom  skipped u32  sessions u32
 *   session       id  [sessionTimeoutMs  maxResultsPerSession]  lastActiveAt  ackedThrough  results u32
 */
const OPEN_SESSION = 1;
/** Where `version` belongs, by the first byte of a command. */
const VERSION_AT: Readonly<Partial<Record<number, number>>> = { 2: 33, 5: 1 };
const TABLE_MAGIC = 0x52585345;
const OLD_TABLE = 1;
const NEW_TABLE = 2;
const NO_RESULT = 0xffffffff;

const PROBE = {
  type: "openSession",
  wallTime: 1,
  sessionTimeoutMs: 2,
  maxSessions: 3,
  maxResultsPerSession: 4,
} as const;

/**
 * Turns what client sessions stored in version 2 into today's layout. Each node used to apply its own limits; today the
 * log and the snapshot hold them. With other limits than the configured ones, a replay could expire a session early, and
 * drop its acknowledged commands.
 */
export class OldSessions {
  private readonly envelope: Envelope;

  constructor(private readonly application: Application) {
    this.envelope = envelopeOf(application.commandCodec);
  }

  /** @throws {Error} unless it is certain what the command means. */
  async command({ index, payload }: Entry): Promise<Uint8Array> {
    if (this.envelope === "hidden")
      throw new Error(
        `entry ${index} is a session command, and \`commandCodec\` changes the bytes of sessionCodec(), so they can't be rewritten. ` +
          "Run the old release once more with `snapshotPolicy: { keepEntries: 0 }`, stop the writes, and call takeSnapshot() on every node, so that no command is left in the log",
      );
    const bytes = this.envelope === "visible" ? this.newEnvelope(payload) : payload;
    const command = this.decode(bytes, index);
    const lacksLimits = this.envelope === "none" && isSessionCommand(command) && command.type === "openSession";
    return lacksLimits && (await this.hasSessions()) ? this.withLimits(command, index) : bytes;
  }

  /** Rewrites the session table, if the snapshot begins with one. */
  async *snapshot(chunks: AsyncIterable<Uint8Array>, length: number): AsyncGenerator<Uint8Array> {
    const reader = new ByteReader(chunks);
    try {
      const start = await take(reader, Math.min(length, 8));
      if (isEqual(start, u32s(TABLE_MAGIC, OLD_TABLE))) yield* newTable(reader, this.limits());
      else yield start;
      yield* reader.rest();
    } finally {
      await reader.close();
    }
  }

  private newEnvelope(old: Uint8Array): Uint8Array {
    const [kind = 0] = old;
    if (kind === OPEN_SESSION) {
      const { sessionTimeoutMs, maxSessions, maxResultsPerSession } = this.limits();
      return concatBytes([old, f64s(sessionTimeoutMs, maxSessions, maxResultsPerSession)]);
    }
    const at = VERSION_AT[kind];
    if (at === undefined) return old;
    // The action took effect without today's checks of the state, so they must not refuse it now.
    return concatBytes([Uint8Array.of(kind + UNCHECKED), old.subarray(1, at), f64s(0), old.subarray(at)]);
  }

  private decode(bytes: Uint8Array, index: number): unknown {
    try {
      return this.application.commandCodec.decode(bytes);
    } catch (cause) {
      throw new Error(
        `\`commandCodec\` can't decode entry ${index} (${messageOf(cause)}); start the node with the codec that wrote the log`,
        { cause },
      );
    }
  }

  private withLimits(command: object, index: number): Uint8Array {
    const limits = this.limits();
    const bytes = encodeToBytes(this.application.commandCodec, { ...command, ...limits });
    const stored = { ...DEFAULT_SESSION_LIMITS, ...(this.decode(bytes, index) as object) };
    if (hasLimits(stored, limits)) return bytes;
    throw new Error(
      `entry ${index} opens a session, and \`commandCodec\` drops its limits; let the codec keep sessionTimeoutMs, maxSessions and maxResultsPerSession of an openSession command`,
    );
  }

  /** Looks at a snapshot, because a wrapper may hide every other sign of `withSessions`. */
  private async hasSessions(): Promise<boolean> {
    const { stateMachine } = this.application;
    if (stateMachine.notices !== undefined) return true;
    await stateMachine.reset();
    let start: Uint8Array = new Uint8Array(0);
    for await (const chunk of stateMachine.snapshot()) {
      start = concatBytes([start, chunk.subarray(0, 4)]);
      if (start.length >= 4) break;
    }
    return isEqual(start.subarray(0, 4), u32s(TABLE_MAGIC));
  }

  private limits(): SessionLimits {
    const prepared = prepareCommand(this.application.stateMachine, { type: "openSession", wallTime: 0 });
    const { sessionTimeoutMs, maxSessions, maxResultsPerSession } = Object(prepared) as Partial<SessionLimits>;
    if (sessionTimeoutMs !== undefined && maxSessions !== undefined && maxResultsPerSession !== undefined)
      return { sessionTimeoutMs, maxSessions, maxResultsPerSession };
    throw new Error(
      "it has client sessions, but the state machine doesn't name their limits; start the node with the state machine that wrote the data. If that wraps withSessions(), let it forward `prepare`",
    );
  }
}

/**
 * Whether a codec stores the bytes of `sessionCodec`: as they are, changed by a wrapper that compresses or encrypts, or
 * not at all.
 */
type Envelope = "visible" | "hidden" | "none";

/** Judges a codec by what it does, because the application may have wrapped it. */
function envelopeOf(codec: Codec<unknown>): Envelope {
  const probe = roundTrip(codec, PROBE);
  if (probe === null) return "none";
  if (isEqual(probe.bytes, sessionCodec(bytesCodec).encode(PROBE))) return "visible";
  // `sessionCodec` keeps the limits, and refuses one that is out of range.
  const isStrict = roundTrip(codec, { ...PROBE, maxSessions: 0 }) === null;
  return isStrict && hasLimits(Object(probe.value) as object, PROBE) ? "hidden" : "none";
}

/** Returns null if the codec refuses the value. */
function roundTrip(codec: Codec<unknown>, value: unknown): { bytes: Uint8Array; value: unknown } | null {
  try {
    const bytes = encodeToBytes(codec, value);
    return { bytes, value: codec.decode(bytes) };
  } catch {
    return null;
  }
}

function hasLimits(command: Partial<SessionLimits>, limits: SessionLimits): boolean {
  return (
    command.sessionTimeoutMs === limits.sessionTimeoutMs &&
    command.maxSessions === limits.maxSessions &&
    command.maxResultsPerSession === limits.maxResultsPerSession
  );
}

/** @param reader stands after the version of the old table. Afterwards, it stands after the table. */
async function* newTable(reader: ByteReader, limits: SessionLimits): AsyncGenerator<Uint8Array> {
  const times = await take(reader, 16);
  const [skipped, sessions] = [await takeU32(reader), await takeU32(reader)];
  yield concatBytes([u32s(TABLE_MAGIC, NEW_TABLE), f64s(0), times, u32s(skipped, sessions)]);
  yield await take(reader, 8 * skipped);
  for (let session = 0; session < sessions; session += 1) {
    const [id, activity, results] = [await take(reader, 8), await take(reader, 16), await takeU32(reader)];
    yield concatBytes([id, f64s(limits.sessionTimeoutMs, limits.maxResultsPerSession), activity, u32s(results)]);
    for (let result = 0; result < results; result += 1) {
      const [position, length] = [await take(reader, 24), await takeU32(reader)];
      yield concatBytes([position, u32s(length), await take(reader, length === NO_RESULT ? 0 : length)]);
    }
  }
}

async function take(reader: ByteReader, length: number): Promise<Uint8Array> {
  await reader.need(length);
  return reader.bytes(length);
}

async function takeU32(reader: ByteReader): Promise<number> {
  await reader.need(4);
  return reader.u32();
}

function u32s(...values: number[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(4 * values.length));
  values.forEach((value, i) => view.setUint32(4 * i, value));
  return new Uint8Array(view.buffer);
}

function f64s(...values: number[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(8 * values.length));
  values.forEach((value, i) => view.setFloat64(8 * i, value));
  return new Uint8Array(view.buffer);
}

function isEqual(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}
