import { appendFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { Committed, DiskMachine } from "../../lib/index.js";
import { diskMachineSuite } from "../../lib/testing/index.js";

interface Stored {
  mark: string | null;
  sum: number;
  results: Record<number, number>;
}

/** Adds numbers, and writes one file for each transaction. The specs below derive faulty machines from this class. */
class Adder implements DiskMachine<number, number, "sum", number> {
  readonly copiesState: boolean = true;
  protected stored: Stored = { mark: null, sum: 0, results: {} };
  protected readonly file: string;

  constructor(directory: string) {
    this.file = join(directory, "adder.json");
  }
  open(): string | null {
    if (existsSync(this.file)) this.stored = JSON.parse(readFileSync(this.file, "utf8")) as Stored;
    return this.stored.mark;
  }
  apply(batch: readonly Committed<number>[], mark: string): number[] {
    const results = batch.map(({ index, command }) => (this.stored.results[index] = this.stored.sum += command));
    this.commit(mark);
    return results;
  }
  results(indexes: readonly number[]): number[] {
    return indexes.map((index) => this.stored.results[index] ?? NaN);
  }
  sync(mark: string, keepResultsAfter: number): void {
    const kept = Object.entries(this.stored.results).filter(([index]) => Number(index) > keepResultsAfter);
    this.stored.results = Object.fromEntries(kept);
    this.commit(mark);
  }
  query(): number {
    return this.stored.sum;
  }
  snapshot(): AsyncIterable<Uint8Array> {
    const { sum } = this.stored;
    return streamOf(() => sum);
  }
  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    this.stored = { mark, sum: Number(await text(chunks)), results: {} };
    this.commit(mark);
  }
  close(): void {}
  protected commit(mark: string | null): void {
    this.stored.mark = mark;
    writeFileSync(this.file, JSON.stringify(this.stored));
  }
}

async function* streamOf(read: () => number): AsyncIterable<Uint8Array> {
  await new Promise((resolve) => setImmediate(resolve)); // the node begins a stream at once
  for (const character of String(read())) yield await Promise.resolve(Buffer.from(character));
}

const commands = [5, -3, 100, 7, 11];
const suiteOf = (Machine: typeof Adder) =>
  diskMachineSuite({ create: (directory) => new Machine(directory), commands, queries: ["sum" as const] });

async function failuresOf(Machine: typeof Adder): Promise<string[]> {
  const failures: string[] = [];
  for (const { name, run } of suiteOf(Machine)) await run().catch(() => failures.push(name));
  return failures;
}

describe("diskMachineSuite on a good machine", () => {
  for (const { name, run } of suiteOf(Adder)) it(name, run);

  it("allows a machine to write only when it syncs or closes", async () => {
    class Lazy extends Adder {
      override commit = (mark: string | null) => void (this.stored.mark = mark);
      override close = () => super.commit(this.stored.mark);
      override sync(mark: string, keepResultsAfter: number): void {
        super.sync(mark, keepResultsAfter);
        this.close();
      }
    }
    expect(await failuresOf(Lazy)).toEqual([]);
  });

  it("allows a snapshot to read the live state, unless the machine has `copiesState`", async () => {
    class Live extends Adder {
      override readonly copiesState = false;
      override snapshot = () => streamOf(() => this.stored.sum);
    }
    expect(await failuresOf(Live)).toEqual([]);
  });

  it("allows a restore to delete the old state first, and a machine to have no results", async () => {
    class Plain extends Adder {
      override results = undefined as never;
      override restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
        this.stored.sum = 0;
        this.commit(null);
        return super.restore(chunks, mark);
      }
    }
    expect(await failuresOf(Plain)).toEqual([]);
  });

  it("closes every machine once, and deletes its directory", async () => {
    const files: string[] = [];
    let open = 0;
    class Counted extends Adder {
      override open(): string | null {
        open += 1;
        files.push(this.file);
        return super.open();
      }
      override close = () => void (open -= 1);
    }
    expect(await failuresOf(Counted)).toEqual([]);
    expect([open, files.filter((file) => existsSync(file))]).toEqual([0, []]);
  });
});

describe("diskMachineSuite finds", () => {
  const faulty: [string, typeof Adder, RegExp][] = [
    [
      "an empty text in place of no mark",
      class extends Adder {
        override open = () => super.open() ?? "";
      },
      /has no mark/,
    ],
    [
      "a state that only the object keeps",
      class extends Adder {
        override commit = (mark: string | null) => void (this.stored.mark = mark);
      },
      /reopened after each command/,
    ],
    [
      "an object that can't be opened again",
      class extends Adder {
        #isClosed = false;
        override close = () => void (this.#isClosed = true);
        override open = () => (this.#isClosed ? null : super.open());
      },
      /reopened after each command/,
    ],
    [
      "a mark that is stored later than the effects",
      class extends Adder {
        #mark: string | null = null;
        override apply(batch: readonly Committed<number>[], mark: string): number[] {
          this.#mark = mark;
          return super.apply(batch, this.stored.mark ?? mark);
        }
        override close = () => this.commit(this.#mark ?? this.stored.mark);
      },
      /the mark says which/,
    ],
    [
      "a sync that ignores its mark",
      class extends Adder {
        override sync = () => undefined;
      },
      /sync stores its mark/,
    ],
    [
      "a sync that deletes one result too many",
      class extends Adder {
        override sync = (mark: string, keepResultsAfter: number) => super.sync(mark, keepResultsAfter + 1);
      },
      /^results/,
    ],
    [
      "results that a restart loses",
      class extends Adder {
        override open(): string | null {
          const mark = super.open();
          this.stored.results = {};
          return mark;
        }
      },
      /^results/,
    ],
    [
      "results that rely on indexes without gaps",
      class extends Adder {
        override results = (indexes: readonly number[]) =>
          super.results(indexes.map((_, at) => (indexes[0] ?? 0) + at));
      },
      /^results/,
    ],
    [
      "a snapshot that reads the state only after an await",
      class extends Adder {
        override snapshot = () => streamOf(() => this.stored.sum);
      },
      /time of the call/,
    ],
    [
      "a sync that changes the file which a snapshot reads",
      class extends Adder {
        #frozen = 0;
        override snapshot(): AsyncIterable<Uint8Array> {
          this.#frozen = this.stored.sum;
          return streamOf(() => this.#frozen);
        }
        override sync(mark: string, keepResultsAfter: number): void {
          super.sync(mark, keepResultsAfter);
          this.#frozen = this.stored.sum;
        }
      },
      /sync does not change a snapshot/,
    ],
    [
      "a snapshot that is released only at its end",
      class extends Adder {
        #frozen: number | null = null;
        override snapshot(): AsyncIterable<Uint8Array> {
          return this.read((this.#frozen ??= this.stored.sum));
        }
        async *read(sum: number): AsyncIterable<Uint8Array> {
          yield* streamOf(() => sum);
          this.#frozen = null;
        }
      },
      /not read to its end/,
    ],
    [
      "a restore that keeps the old mark",
      class extends Adder {
        override restore = (chunks: AsyncIterable<Uint8Array>) => super.restore(chunks, this.stored.mark ?? "");
      },
      /stores the mark that it is given/,
    ],
    [
      "a restore that swallows the error of its stream",
      class extends Adder {
        override restore = (chunks: AsyncIterable<Uint8Array>, mark: string) =>
          super.restore(chunks, mark).catch(() => undefined);
      },
      /stream fails/,
    ],
    [
      "a restore that stores its mark before the state",
      class extends Adder {
        override restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
          this.commit(mark);
          return super.restore(chunks, mark);
        }
      },
      /crash during a restore/,
    ],
    [
      "a restore that appends to what an interrupted one has left",
      class extends Adder {
        override async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
          const incoming = `${this.file}.incoming`;
          for await (const chunk of chunks) appendFileSync(incoming, chunk);
          this.stored.sum = Number(readFileSync(incoming, "utf8"));
          this.commit(mark);
          writeFileSync(incoming, "");
        }
      },
      /crash during a restore/,
    ],
  ];
  it.each(faulty)("%s", async (_name, Machine, found) => {
    const [only, ...others] = suiteOf(Machine).filter(({ name }) => found.test(name));
    expect(others).toEqual([]);
    await expect(only?.run()).rejects.toMatchObject({ name: "AssertionError" });
  });

  it("a fixture with too few commands, or without a query", () => {
    const create = (directory: string): Adder => new Adder(directory);
    expect(() => diskMachineSuite({ create, commands: [1], queries: ["sum"] })).toThrow("at least 4 are needed");
    expect(() => diskMachineSuite({ create, commands, queries: [] })).toThrow("needs at least one");
  });
});
