import type { ForwardReply, ForwardRequest, PeerMessage } from "../../base/ports.js";
import { encodeConfiguration } from "../../core/configuration.js";
import { type Entries, entriesOf } from "../../core/entries.js";
import type { Append, InstallSnapshot } from "../../core/messages.js";
import { FieldWriter, MAX_FIELD_BYTES } from "./wire-fields.js";
import {
  ENTRY_FIELDS,
  ENTRY_KINDS,
  FORWARD_ERROR_CODES,
  FORWARD_OPERATIONS,
  MAX_ERROR_TEXT_LENGTH,
  WIRE_KIND,
} from "./wire.js";

/** Enough for all fields of any message, apart from its entries, its configuration and its error text. */
const HEAD_BYTES = 256;
/** Data below this length is copied behind its message's head. Longer data gets a part of its own. */
const INLINE_BYTES = 1024;

/**
 * Encodes messages (see wire.ts). An encoded message is a list of buffers, its "parts". Long data (entries, a chunk of a
 * snapshot, a payload) is always the last field of a message, so it needs no copy.
 */
export class WireEncoder {
  readonly #writer = new FieldWriter();
  readonly #entryWriter = new FieldWriter();
  /** In one turn, the leader often sends the same entries to several followers. They are encoded once. */
  readonly #encodedEntries = new Map<object, Uint8Array>();

  /** @param reservedBytes number of unused bytes at the start of every message, for the header of a frame */
  constructor(private readonly reservedBytes: number) {}

  /** The caller may change only the first part, because the later parts may be shared with other messages. */
  encode(message: PeerMessage): Uint8Array[] {
    switch (message.type) {
      case "append":
        return this.#append(message);
      case "installSnapshot":
        return this.#installSnapshot(message);
      case "forwardRequest":
        return this.#forwardRequest(message);
      case "forwardReply":
        return this.#forwardReply(message);
      default:
        this.#writeFixed(message);
        return [this.#writer.end()];
    }
  }

  /** Forgets the encoded entries. Call this once all messages of a turn of the node have been encoded. */
  endTurn(): void {
    if (this.#encodedEntries.size > 0) this.#encodedEntries.clear();
  }

  #writeFixed(message: Exclude<PeerMessage, Append | InstallSnapshot | ForwardRequest | ForwardReply>): void {
    const out = this.#writer;
    switch (message.type) {
      case "appendReply":
      case "heartbeatReply": {
        const isFull = "full" in message;
        this.#begin(message, (message.type === "appendReply" ? 5 : 4) + Number(isFull));
        out.uint(message.term);
        out.uint(message.round);
        if (message.type === "appendReply") out.uint(message.matched);
        out.boolean(message.willing);
        out.uint(message.promiseMs ?? 0);
        if (isFull) out.boolean(true);
        return;
      }
      case "heartbeat":
        this.#begin(message, 3);
        out.uint(message.term);
        out.uint(message.round);
        return out.uint(message.commit);
      case "preVoteRequest":
        return this.#writeRare(message, [message.term, message.lastLog.index, message.lastLog.term]);
      case "voteRequest":
        return this.#writeRare(message, [message.term, message.lastLog.index, message.lastLog.term, message.transfer]);
      case "preVoteReply":
      case "voteReply":
        return this.#writeRare(message, [message.term, message.granted]);
      case "appendRejected": {
        const { term, round, rejected, hint } = message;
        return this.#writeRare(message, [term, round, rejected, hint.index, hint.term]);
      }
      case "installSnapshotReply": {
        const { term, round, last, attempt, received, gap, installed, matched } = message;
        const progress = [attempt, received, gap, installed, matched];
        return this.#writeRare(message, [term, round, last.index, last.term, ...progress]);
      }
      case "timeoutNow":
        return this.#writeRare(message, [message.term]);
      case "introduction": {
        const { term, wantsReply, founders, removedAt } = message;
        return this.#writeRare(message, [term, wantsReply, founders, removedAt.index, removedAt.term]);
      }
    }
  }

  #writeRare(message: PeerMessage, fields: readonly (number | boolean)[]): void {
    this.#begin(message, fields.length);
    for (const field of fields) {
      if (typeof field === "number") this.#writer.uint(field);
      else this.#writer.boolean(field);
    }
  }

  #append(message: Append): Uint8Array[] {
    const entries = entriesOf(message);
    let encoded = this.#encodedEntries.get(entries.identity);
    const maxBytes = encoded?.length ?? maxBytesOf(entries);
    const isInline = encoded === undefined && maxBytes < INLINE_BYTES;
    const out = this.#begin(message, 6, isInline ? maxBytes : 0);
    out.uint(message.term);
    out.uint(message.round);
    out.logId(message.previous);
    out.uint(message.commit);
    if (isInline) {
      writeEntries(out, entries);
      return [out.end()];
    }
    if (encoded === undefined) {
      this.#entryWriter.begin(maxBytes);
      writeEntries(this.#entryWriter, entries);
      encoded = this.#entryWriter.end();
      this.#encodedEntries.set(entries.identity, encoded);
    }
    return [out.end(), encoded];
  }

  #installSnapshot(message: InstallSnapshot): Uint8Array[] {
    const { snapshot } = message;
    const configuration = encodeConfiguration(snapshot.configuration);
    const out = this.#begin(message, 12, configuration.length + INLINE_BYTES);
    out.uint(message.term);
    out.uint(message.round);
    out.logId(snapshot.last);
    out.uint(snapshot.configurationIndex);
    out.uint(snapshot.bytes);
    out.bytes(configuration);
    out.uint(message.attempt);
    out.uint(message.offset);
    out.uint(message.checksum);
    out.boolean(message.done);
    return this.#endWith(message.data);
  }

  #forwardRequest(message: ForwardRequest): Uint8Array[] {
    const { traceparent } = message;
    const out = this.#begin(message, traceparent === undefined ? 4 : 5, 3 * (traceparent?.length ?? 0) + INLINE_BYTES);
    out.uint(message.id);
    out.uint(FORWARD_OPERATIONS.indexOf(message.operation));
    out.uint(Math.min(Math.ceil(message.timeoutMs), Number.MAX_SAFE_INTEGER));
    if (traceparent !== undefined) out.textOrNull(traceparent);
    return this.#endWith(message.payload);
  }

  #forwardReply(message: ForwardReply): Uint8Array[] {
    const { outcome } = message;
    const textBytes = outcome.ok ? 0 : 3 * (MAX_ERROR_TEXT_LENGTH + (outcome.leaderId?.length ?? 0));
    const out = this.#begin(message, 5, textBytes + INLINE_BYTES);
    out.uint(message.id);
    out.boolean(outcome.ok);
    if (outcome.ok) {
      out.logId(outcome);
      return this.#endWith(outcome.value);
    }
    out.uint(FORWARD_ERROR_CODES.indexOf(outcome.code));
    out.textOrNull(outcome.message.slice(0, MAX_ERROR_TEXT_LENGTH));
    out.textOrNull(outcome.leaderId);
    return [out.end()];
  }

  /** Writes what every message begins with. `fields` more values follow, with up to `dataBytes` of data. */
  #begin({ type, history = 0, incarnation = 0 }: PeerMessage, fields: number, dataBytes = 0): FieldWriter {
    const out = this.#writer;
    out.begin(this.reservedBytes + HEAD_BYTES + dataBytes, this.reservedBytes);
    out.array(3 + fields);
    out.uint(WIRE_KIND[type]);
    out.uint(history);
    out.uint(incarnation);
    return out;
  }

  #endWith(data: Uint8Array): Uint8Array[] {
    const out = this.#writer;
    if (data.length < INLINE_BYTES) {
      out.bytes(data);
      return [out.end()];
    }
    out.bytesHeader(data.length);
    return [out.end(), data];
  }
}

function maxBytesOf({ length, payloadBytes }: Entries): number {
  return MAX_FIELD_BYTES + length * (2 * MAX_FIELD_BYTES + 6) + payloadBytes;
}

function writeEntries(out: FieldWriter, entries: Entries): void {
  out.array(entries.length * ENTRY_FIELDS);
  for (const run of entries.runs) {
    const kind = ENTRY_KINDS.indexOf(run.kind);
    for (let at = 0; at < run.count; at += 1) {
      out.uint(run.index + at);
      out.uint(run.term);
      out.uint(kind);
      out.bytes(run.payloadAt(at));
    }
  }
}
