/** Keeps a `WeakRef` to each large thing that the members make or get. */
import { setTimeout } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { msgpackCodec, withSessions } from "../../../lib/index.js";
import { Tally } from "../parts/parts.js";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

export type Thing =
  "state" | "table" | "chunk" | "action" | "result" | "view" | "rows" | "subscriber" | "client" | "member" | "reason";

/** Work that is under way, such as a comparison of the states, may need a thing for a moment. */
const PAUSES_MS = [0, 20, 100, 400, 1_000, 2_000, 4_000, 8_000];

type Chunks = AsyncIterable<Uint8Array>;
interface SessionMachine {
  readonly table: object;
  snapshot(): Chunks;
  restore(chunks: Chunks): Promise<void>;
  reset(): unknown;
}

export class Things {
  /** A test can act before a store resets or restores its state. */
  readonly before: { reset?: () => Promise<void>; restore?: () => Promise<void> } = {};
  #noted: { readonly thing: Thing; readonly ref: WeakRef<object> }[] = [];
  readonly #prototype = Object.getPrototypeOf(
    withSessions(new Tally(), { resultCodec: msgpackCodec() }),
  ) as SessionMachine;
  readonly #methods = Object.getOwnPropertyDescriptors(this.#prototype);

  /** Notes the chunks of stores, and each table of sessions and keys that they replace. A spy of Jest would keep them. */
  constructor() {
    const { snapshot, restore, reset } = this.#prototype;
    const { before, note, noting } = this;
    Object.assign(this.#prototype, {
      snapshot(this: SessionMachine) {
        return noting(snapshot.call(this));
      },
      async restore(this: SessionMachine, chunks: Chunks) {
        await before.restore?.();
        note("table", this.table);
        await restore.call(this, noting(chunks));
      },
      reset(this: SessionMachine) {
        note("member", this);
        note("table", this.table);
        return before.reset === undefined ? reset.call(this) : before.reset().then(() => reset.call(this));
      },
    });
  }

  readonly note = <T extends object>(thing: Thing, value: T): T => {
    this.#noted.push({ thing, ref: new WeakRef(value) });
    return value;
  };

  readonly noting = (chunks: Chunks): Chunks => {
    const { note } = this;
    return (async function* () {
      for await (const chunk of chunks) yield note("chunk", chunk);
    })();
  };

  /** Forgets what was noted so far. */
  clear(): void {
    this.#noted = [];
  }

  /** Takes the things that were noted so far. The returned function names those that can't be collected. */
  take(...things: Thing[]): () => Promise<Thing[]> {
    const taken = this.#noted.filter(({ thing }) => things.includes(thing));
    expect(new Set(taken.map(({ thing }) => thing))).toEqual(new Set(things));
    const survivors = () => taken.flatMap(({ thing, ref }) => (ref.deref() === undefined ? [] : thing));
    return async () => {
      for (const pauseMs of PAUSES_MS) {
        await setTimeout(pauseMs); // a WeakRef holds its target until the end of the task that has used it
        collectGarbage();
        if (survivors().length === 0) break;
      }
      return survivors();
    };
  }

  [Symbol.dispose](): void {
    Object.defineProperties(this.#prototype, this.#methods);
  }
}
