import { deserialize, serialize } from "node:v8";
import { Entries, entriesOf, withEntries } from "../../lib/core/entries.js";
import type { Entry } from "../../lib/core/entry.js";
import { Run } from "../../lib/core/run.js";

const command = (index: number, term = 1): Entry => ({ index, term, kind: "command", payload: Uint8Array.of(index) });

describe("entries as runs", () => {
  const singles = Array.from({ length: 20 }, (_, at) => command(at + 1));
  const bounds = singles.flatMap((_, at) => [at, at + 1]);
  const buffer = Uint8Array.from(singles, ({ index }) => index);
  const packed = (): Entries => new Entries([Run.within(1, 1, "command", buffer, bounds)]);

  it("begin a new run at each term, and around each entry that is no command", () => {
    const noop: Entry = { index: 4, term: 2, kind: "noop", payload: new Uint8Array() };
    const { runs } = Entries.of([command(1), command(2), command(3, 2), noop, { ...noop, index: 5 }, command(6, 2)]);
    expect(runs.map(({ index, count }) => `${index}+${count}`)).toEqual(["1+2", "3+1", "4+1", "5+1", "6+1"]);
  });

  it("can be cut anywhere, and each entry keeps its index", () => {
    for (let from = 0; from <= 20; from += 1)
      expect(
        packed()
          .slice(from, from + 5)
          .toArray(),
      ).toEqual(singles.slice(from, from + 5));
  });

  it("are a plain array for an adapter, however it copies them", () => {
    const write = withEntries({ id: 1 }, packed());
    const plain = { id: 1, entries: singles };
    expect(write).toStrictEqual(plain);
    expect(write.entries).toBe(write.entries);
    expect({ ...write }).toStrictEqual(plain);
    expect(JSON.stringify(write)).toBe(JSON.stringify(plain));
    expect(JSON.stringify(deserialize(serialize(write)))).toBe(JSON.stringify(plain));
  });

  it("are those of the copy, if an adapter has passed on a copy with other entries", () => {
    const entries = packed();
    const write = withEntries({ id: 1 }, entries);
    expect(entriesOf(write)).toBe(entries);
    expect(entriesOf({ ...write, entries: singles.slice(0, 2) })).toHaveLength(2);
  });
});
