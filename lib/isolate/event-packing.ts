import type { LogId } from "../core/entry.js";
import type { EventBodies, RaftEventBody } from "../core/events.js";
import type { BatchReader, BatchWriter } from "./frames.js";

/** How one field of an event crosses the threads. */
interface Field<T> {
  write(writer: BatchWriter, value: T): void;
  read(reader: BatchReader): T;
}

const number: Field<number> = { write: (writer, value) => writer.number(value), read: (reader) => reader.number() };
const text: Field<string> = { write: (writer, value) => writer.text(value), read: (reader) => reader.text() };
const numberOrNull: Field<number | null> = {
  write: (writer, value) => writer.number(value ?? NaN),
  read(reader) {
    const value = reader.number();
    return Number.isNaN(value) ? null : value;
  },
};
const logId: Field<LogId> = {
  write(writer, { index, term }) {
    writer.number(index);
    writer.number(term);
  },
  read: (reader) => ({ index: reader.number(), term: reader.number() }),
};

function oneOf<const T extends string>(...values: readonly T[]): Field<T> {
  return { write: (writer, value) => writer.byte(values.indexOf(value)), read: (reader) => values[reader.byte()] as T };
}

type Layout<Body> = { readonly [F in keyof Body]: Field<Body[F]> };

/** The kinds of event that calls and heartbeats cause. They cross as a few numbers; all others cross as JSON. */
const LAYOUTS = {
  LatestLog: {
    logId,
    first: number,
    count: number,
    bytes: number,
    checksum: number,
    origin: oneOf("proposal", "leader", "noop", "membership"),
  },
  EntriesPersisted: { through: logId, ioMs: number },
  CommitAdvanced: { from: number, to: logId },
  EntriesApplied: { from: number, to: logId, applyMs: number },
  ReplicationProgressed: { peer: text, matched: number, next: number, inFlight: number },
  PeerContacted: { peer: text, rttMs: numberOrNull },
  QuorumAcknowledged: { round: number, since: number },
  ProposalsAccepted: { count: number, first: number },
  ProposalForwarded: { to: text, outcome: oneOf("accepted", "refused", "unanswered"), ms: number },
  ProposalsCommitted: { count: number, commitMs: number },
  ReadServed: { mode: oneOf("linearizable", "lease", "stale"), count: number },
} satisfies { readonly [K in keyof EventBodies]?: Layout<EventBodies[K]> };

/** Each kind with its tag, the first byte of a packed event. */
const KINDS = Object.entries(LAYOUTS).map(([type, layout], tag) => ({
  type,
  tag,
  fields: Object.entries<Field<unknown>>(layout).map(([name, field]) => ({ name, field })),
}));
const KIND_OF = new Map(KINDS.map((kind) => [kind.type, kind]));
const JSON_TAG = 255;

export function packEvent(writer: BatchWriter, event: RaftEventBody): void {
  const kind = KIND_OF.get(event.type);
  writer.byte(kind?.tag ?? JSON_TAG);
  if (kind === undefined) return writer.text(JSON.stringify(event));
  writer.number(event.term);
  for (const { name, field } of kind.fields) field.write(writer, event[name as keyof RaftEventBody]);
}

export function unpackEvent(reader: BatchReader): RaftEventBody {
  const kind = KINDS[reader.byte()];
  if (kind === undefined) return JSON.parse(reader.text()) as RaftEventBody;
  const event: Record<string, unknown> = { type: kind.type, term: reader.number() };
  for (const { name, field } of kind.fields) event[name] = field.read(reader);
  return event as RaftEventBody;
}
