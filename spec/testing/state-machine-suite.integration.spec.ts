import type { Committed, StateMachine } from "../../lib/base/ports.js";
import { stateMachineSuite } from "../../lib/testing/state-machine-suite.js";

/** Adds numbers. Each result is the sum so far. The specs below derive faulty machines from this class. */
class Adder implements StateMachine<number, number, "sum", number> {
  protected sum = 0;
  apply(batch: readonly Committed<number>[]): number[] {
    return batch.map(({ command }) => (this.sum += command));
  }
  query(): number {
    return this.sum;
  }
  snapshot(): AsyncIterable<Uint8Array> {
    return streamOf(String(this.sum));
  }
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    let text = "";
    for await (const chunk of chunks) text += Buffer.from(chunk).toString();
    this.sum = Number(text);
  }
  reset(): void {
    this.sum = 0;
  }
}

class LazyAdder extends Adder {
  override async *snapshot(): AsyncIterable<Uint8Array> {
    await Promise.resolve();
    yield Buffer.from(String(this.sum));
  }
}

async function* streamOf(text: string): AsyncIterable<Uint8Array> {
  for (const character of text) yield await Promise.resolve(Buffer.from(character));
}

const commands = [5, -3, 100, 7, 11];
const suiteOf = (create: () => Adder) => stateMachineSuite({ create, commands, queries: ["sum" as const] });

describe("stateMachineSuite on a good machine", () => {
  for (const { name, run } of suiteOf(() => Object.assign(new Adder(), { copiesState: true }))) it(name, run);
  for (const { name, run } of suiteOf(() => new LazyAdder())) it(`${name} (with a snapshot of the live state)`, run);
  for (const { name, run } of stateMachineSuite({ create: () => new Adder(), commands }))
    it(`${name} (without queries)`, run);
  for (const { name, run } of stateMachineSuite({
    create: () => new Adder(),
    commands,
    queries: ["sum" as const],
    snapshotsMayDiffer: true,
  }))
    it(`${name} (compared by queries only)`, run);
});

describe("stateMachineSuite finds", () => {
  let made = 0;
  const faulty: [string, () => Adder, RegExp][] = [
    [
      "results that differ between machines",
      () => {
        made += 1;
        const own = made;
        return new (class extends Adder {
          override apply = (batch: readonly Committed<number>[]) => super.apply(batch).map((sum) => sum + own);
        })();
      },
      /same results/,
    ],
    [
      "a missing result",
      () =>
        new (class extends Adder {
          override apply = (batch: readonly Committed<number>[]) => super.apply(batch).slice(1);
        })(),
      /one result for each/,
    ],
    [
      "results that depend on the size of a batch",
      () =>
        new (class extends Adder {
          override apply = (batch: readonly Committed<number>[]) => super.apply(batch).map((sum) => sum + batch.length);
        })(),
      /size of a batch/,
    ],
    [
      "a query that changes the state",
      () =>
        new (class extends Adder {
          override query = () => (this.sum += 1);
        })(),
      /do not change the state/,
    ],
    [
      "a query that changes only what snapshots contain",
      () =>
        new (class extends Adder {
          #asked = "";
          override query = () => {
            this.#asked = "0";
            return this.sum;
          };
          override snapshot = () => streamOf(this.#asked + String(this.sum));
        })(),
      /do not change the state/,
    ],
    [
      "`copiesState` with a snapshot that reads the state only after an await",
      () => Object.assign(new LazyAdder(), { copiesState: true }),
      /time of the call/,
    ],
    [
      "a restore that keeps the earlier state",
      () =>
        new (class extends Adder {
          override async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
            const before = this.sum;
            await super.restore(chunks);
            this.sum += before;
          }
        })(),
      /replaces the whole earlier state/,
    ],
    [
      "a restore that reads only the first chunk",
      () =>
        new (class extends Adder {
          override async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
            for await (const chunk of chunks) {
              this.sum = Number(Buffer.from(chunk).toString());
              return;
            }
          }
        })(),
      /chunks of any size/,
    ],
    [
      "a reset that does nothing",
      () =>
        new (class extends Adder {
          override reset = () => undefined;
        })(),
      /reset machine/,
    ],
  ];
  it.each(faulty)("%s", async (_name, create, found) => {
    const broken: string[] = [];
    for (const { name, run } of suiteOf(create)) await run().catch(() => broken.push(name));
    expect(broken.filter((name) => found.test(name))).toHaveLength(1);
  });

  it("a fixture with too few commands, or with no way to compare states", () => {
    expect(() => stateMachineSuite({ create: () => new Adder(), commands: [1] })).toThrow("at least 4 are needed");
    expect(() => stateMachineSuite({ create: () => new Adder(), commands, snapshotsMayDiffer: true })).toThrow(
      "needs queries",
    );
  });
});
