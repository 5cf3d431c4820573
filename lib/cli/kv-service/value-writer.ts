import { toBase64 } from "../../base/base64.js";
import type { Outgoing } from "../../ops/http/messages.js";

/** A value up to this size costs a watcher no more than the buffer of its socket does. */
const SMALL_BYTES = 16 << 10;

interface Unread {
  readonly text: Buffer;
  readonly readers: Set<Outgoing>;
}

/**
 * Writes values in base64. All watchers share the text of a large value until the last one has read it. If such texts
 * exceed `maxBytes`, the readers of the oldest are disconnected.
 */
export class ValueWriter {
  /** The oldest first. */
  readonly #unread = new Map<Uint8Array, Unread>();
  #bytes = 0;

  constructor(private readonly maxBytes: number) {}

  /** Writes the value between two texts. */
  write(outgoing: Outgoing, before: string, value: Uint8Array, after: string): void {
    if (value.length <= SMALL_BYTES) return void outgoing.write(before + toBase64(value) + after);
    const { text, readers } = this.#unread.get(value) ?? this.#add(value);
    const leave = (): void => {
      outgoing.off("close", leave);
      if (readers.delete(outgoing) && readers.size === 0) this.#remove(value);
    };
    readers.add(outgoing);
    outgoing.on("close", leave);
    outgoing.write(before);
    outgoing.write(text, leave);
    outgoing.write(after);
  }

  #add(value: Uint8Array): Unread {
    const added = { text: Buffer.from(toBase64(value), "latin1"), readers: new Set<Outgoing>() };
    this.#bytes += added.text.length + value.length;
    for (const [oldest, { readers }] of this.#unread) {
      if (this.#bytes <= this.maxBytes) break;
      for (const reader of readers) reader.destroy();
      readers.clear();
      this.#remove(oldest);
    }
    this.#unread.set(value, added);
    return added;
  }

  #remove(value: Uint8Array): void {
    this.#bytes -= (this.#unread.get(value) as Unread).text.length + value.length;
    this.#unread.delete(value);
  }
}
