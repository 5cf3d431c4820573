import { maxHeapBytes } from "../../base/heap-limit.js";
import { hasLoneSurrogate } from "../../statements/lone-surrogates.js";

/** What an idle member takes. A batch below this size is never refused, and so needn't ask for the heap's limit. */
const OWN_BYTES = 16 << 20;
/** In bytes, roughly. A row exists twice, as the driver's array and in the caller's shape. */
const WEIGHTS = { row: 224, value: 16, blob: 200, byteOfBlob: 8 };

/** Refuses a batch of `d1Of` that would fill the whole heap by itself, and so end the process. */
export class HeapBudget {
  private bytes = 0;
  private longest = 0;
  private limit: number | undefined;

  /** Beside the caller's strings, which may all be one, there are a copy in the call and one in its entry. */
  addValues(values: readonly unknown[]): void {
    for (const value of values) {
      if (typeof value !== "string") continue;
      const bytes = bytesOf(value);
      const copies = hasLoneSurrogate(value) ? 3 : 2; // `wellFormed` makes a further one
      this.add(copies * bytes + Math.max(0, bytes - this.longest), "values", "write fewer at a time");
      this.longest = Math.max(this.longest, bytes);
    }
  }

  /** For `Shape.keeps`. */
  readonly addRow = (row: unknown): true => {
    let bytes = WEIGHTS.row;
    for (const value of row as unknown[]) {
      bytes += WEIGHTS.value;
      if (typeof value === "string") bytes += bytesOf(value);
      else if (ArrayBuffer.isView(value)) bytes += WEIGHTS.blob + WEIGHTS.byteOfBlob * value.byteLength;
    }
    this.add(bytes, "rows", "select fewer at a time, or a substr()");
    return true;
  };

  private add(bytes: number, what: string, advice: string): void {
    this.bytes += bytes;
    if (this.bytes <= OWN_BYTES || this.bytes + OWN_BYTES <= (this.limit ??= heapLimit())) return;
    const heap = `this member's heap of ${Math.round(this.limit / 2 ** 20)} MiB`;
    throw new RangeError(`the ${what} don't fit into ${heap}; ${advice}, or raise --max-old-space-size`);
  }
}

/** One character beyond Latin-1 makes V8 store all of them in two bytes. */
function bytesOf(text: string): number {
  return /[\u0100-\uffff]/.test(text) ? 2 * text.length : text.length;
}

/** The heap of Bun grows beyond the figure that it reports. */
export function heapLimit(): number {
  return "bun" in process.versions ? Infinity : maxHeapBytes();
}
