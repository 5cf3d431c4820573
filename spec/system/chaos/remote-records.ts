import { closeSync, openSync, readSync, writeSync } from "node:fs";
import type { RefusedCall } from "./overloads.js";
import type { CountSeen } from "./count-history.js";
import type { Sighting } from "./lock-checks.js";
import type { Drawn } from "./store-checks.js";

/** What the process of a remote store has seen. */
export type RemoteRecord =
  | ({ readonly type: "held" } & Sighting)
  /** The lock has ended before its holder released it. */
  | { readonly type: "lost" }
  /** Comes before the first draw of a drawer. Its last draw may have an unknown outcome, as after a kill. */
  | { readonly type: "drawer"; readonly drawer: string }
  | ({
      readonly type: "drawn";
      readonly drawer: string;
      /** The `machineTime` of the call. */
      readonly at: number;
      readonly answeredAt: number;
      readonly under?: { readonly lock: string; readonly token: number };
    } & Drawn)
  | ({ readonly type: "queried" } & CountSeen)
  | ({ readonly type: "refused" } & RefusedCall)
  | { readonly type: "problem"; readonly sentence: string };

/** Returns a function that appends a record to the file. Once it has returned, the record survives a kill. */
export function recorder(path: string): (record: RemoteRecord) => void {
  const file = openSync(path, "a");
  return (record) => void writeSync(file, `${JSON.stringify(record)}\n`);
}

/** Reads the records of one process while it writes them. Creates the file. */
export class RecordReader {
  readonly #file: number;
  readonly #buffer = Buffer.alloc(1 << 16);
  #position = 0;

  constructor(path: string) {
    this.#file = openSync(path, "a+");
  }

  /** The records since the last call. A kill may leave half a line, which is never returned. */
  *read(): Generator<RemoteRecord> {
    for (;;) {
      const bytes = this.#buffer.subarray(0, readSync(this.#file, this.#buffer, { position: this.#position }));
      const end = bytes.lastIndexOf("\n");
      if (end < 0) return;
      this.#position += end + 1;
      for (const line of bytes.toString("utf8", 0, end).split("\n")) yield JSON.parse(line) as RemoteRecord;
    }
  }

  close(): void {
    closeSync(this.#file);
  }
}
