import * as fc from "fast-check";
import { pathText } from "../../../lib/base/codec/path.js";
import { Sample } from "../../../lib/node/comparison/sample.js";
import { finished, searchPath } from "../../../lib/node/comparison/search.js";
import { plainValues } from "../../support/plain-values.js";

function search(...states: unknown[]): { path: string; surveys: number; values: string[] } {
  const samples = states.map((data) => new Sample(() => ({ data }), undefined, [], new WeakMap()));
  for (const sample of samples) finished(sample.digest());
  const steps = searchPath();
  let [step, surveys] = [steps.next(), 0];
  for (; step.done !== true; surveys += 1) {
    const request = step.value;
    step = steps.next(samples.map((sample) => finished(sample.survey(request))));
  }
  return { path: step.value, surveys, values: samples.map((sample) => sample.show()) };
}

describe("the search for the first differing path", () => {
  it("finds the one leaf that differs, among any other data", async () => {
    const level = fc.record({
      key: fc.oneof(
        fc.nat(5),
        fc.string().map((key) => `k${key}`),
      ),
      other: plainValues,
    });
    await fc.assert(
      fc.property(fc.array(level, { maxLength: 5 }), (levels) => {
        const around = (leaf: unknown): unknown =>
          levels.reduceRight<unknown>(
            (child, { key, other }) =>
              typeof key === "number" ? [...Array<unknown>(key).fill(other), child, other] : { other, [key]: child },
            leaf,
          );
        const path = pathText(levels.map(({ key }) => String(key)));
        expect(search(around(1), around(1), around(2))).toMatchObject({ path, values: ["1", "1", "2"] });
      }),
    );
  });

  it.each([
    ["a key that one member lacks", { a: 1 }, { a: 1, b: 2 }, "state.b"],
    ["a longer array", [1, 2], [1, 2, 3], "state.2"],
    ["the first of several elements", [1, 2, 3], [1, 0, 0], "state.1"],
    ["another kind of value", { a: [] }, { a: {} }, "state.a"],
  ])("finds %s", (_, one, other, path) => expect(search(one, other).path).toBe(path));

  it("needs few messages for a large table", () => {
    const table = (wrong: number) =>
      Object.fromEntries(Array.from({ length: 20_000 }, (_, id) => [`user-${id}`, id === wrong ? -1 : id]));
    const { path, surveys } = search(table(-1), table(12_345));
    expect(path).toBe("state.user-12345");
    expect(surveys).toBeLessThan(10);
  });
});
