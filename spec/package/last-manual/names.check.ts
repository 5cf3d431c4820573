/** Every name that the last release's manual lists still exists in this build. */
import { builtNames } from "./built-names.js";
import { breaksOf, KINDS_OF_NAMES, type KindOfName, pathOf, SEPARATOR } from "./cases.js";
import { listedNames } from "./listed-names.js";

const listed = listedNames();
let built: Record<KindOfName, string[]>;
beforeAll(async () => (built = await builtNames()));

it.each(KINDS_OF_NAMES)("of the kind '%s', exactly the names in breaks.ts are gone", (kind) => {
  expect(listed[kind]).not.toEqual([]);
  const existing = new Set(built[kind]);
  const gone = [...new Set(listed[kind])].filter((name) => !existing.has(name));
  // The flags of a removed command, or the fields of a removed event, need no line of their own.
  const outermost = gone.filter((name) => !gone.some((owner) => name.startsWith(owner + SEPARATOR)));
  expect(outermost.map((name) => pathOf(kind, name)).toSorted()).toEqual(breaksOf(kind));
});
