import { HISTORY_BYTES, type Position } from "./change-history.js";
import type { KvMachine } from "./kv-machine.js";
import type { Stored } from "./kv-snapshot.js";

/** What a watcher's copy equals: the store at a position, up to a key. The id of each event says so. */
export interface Mark extends Position {
  /** See `ClusterIdentity.history`. After a recovery, the same index may stand for another state. */
  readonly historyId: number;
  /** The last key of the listing so far; null once the listing is complete. */
  readonly listedTo: string | null;
}

export type WatchEvent =
  | { readonly type: "put"; readonly key: string; readonly stored: Stored }
  | { readonly type: "delete" | "expire"; readonly key: string; readonly revision: number }
  | { readonly type: "reset" | "listed" }
  /** Only other keys have changed. The watcher needs a newer id before the history drops its own. */
  | { readonly type: "passed" };

const PASSED_BYTES = HISTORY_BYTES / 16;

/**
 * Says which events one watcher needs next. It has no queue, and keeps no copy of the store, which a slow watcher could
 * hold in memory for ever. It lists from the live store instead. Whenever it goes on with the listing, it first sends the
 * changes of the keys that it has listed.
 */
export class WatchCursor {
  #position: Position | null;
  #listedTo: string | null;
  #passedBytes = 0;

  /** @param from where the watcher has stopped. The machine must have applied all that was committed by then. */
  constructor(
    private readonly machine: KvMachine,
    private readonly historyId: number,
    private readonly prefix: string,
    from: Mark | null,
  ) {
    const isKnown = from?.historyId === historyId && from.index <= machine.index;
    this.#position = isKnown ? from : null;
    this.#listedTo = isKnown ? from.listedTo : "";
  }

  /** The id of the last event; "" before the first. */
  get id(): string {
    if (this.#position === null) return "";
    const id = `${this.historyId}.${this.#position.index}.${this.#position.rest}`;
    return this.#listedTo === null ? id : `${id}.${Buffer.from(this.#listedTo).toString("base64url")}`;
  }

  /** The caller may stop after any event, and must do so before the machine changes. */
  *events(): IterableIterator<WatchEvent> {
    const { machine } = this;
    if (this.#position === null || !machine.history.reaches(this.#position)) {
      [this.#position, this.#listedTo] = [{ index: machine.index, rest: 0 }, ""];
      yield { type: "reset" };
    }
    yield* this.#changesAfter(this.#position);
    this.#position = { index: machine.index, rest: 0 };
    if (this.#listedTo === null) return;
    for (const [key, stored] of machine.entries(this.prefix, this.#listedTo)) {
      this.#listedTo = key;
      yield { type: "put", key, stored };
    }
    this.#listedTo = null;
    yield { type: "listed" };
  }

  *#changesAfter(position: Position): IterableIterator<WatchEvent> {
    for (const { index, rest, key, outcome, bytes } of this.machine.history.after(position)) {
      const isWanted = key.startsWith(this.prefix) && (this.#listedTo === null || key <= this.#listedTo);
      this.#passedBytes += bytes;
      if (!isWanted && this.#passedBytes < PASSED_BYTES) continue;
      this.#passedBytes = 0;
      this.#position = { index, rest };
      if (!isWanted) yield { type: "passed" };
      else if (typeof outcome === "string") yield { type: outcome, key, revision: index };
      else yield { type: "put", key, stored: outcome };
    }
  }
}

/** Reads the `id` of a cursor; null if the text is none. */
export function markOf(id: string): Mark | null {
  const match = /^(\d{1,16})\.(\d{1,16})\.(\d{1,4})(?:\.([\w-]{0,1366}))?$/.exec(id);
  if (match === null) return null;
  const [, historyId, index, rest, key] = match;
  const listedTo = key === undefined ? null : Buffer.from(key, "base64url").toString();
  return { historyId: Number(historyId), index: Number(index), rest: Number(rest), listedTo };
}
