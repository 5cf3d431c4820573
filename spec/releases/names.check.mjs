// Every public name of a release still exists. Names can't show a changed signature or behaviour; the programs do.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { describe, test } from "node:test";
import { publicNames } from "./names.mjs";
import { pathIn, releases, rulingsOf } from "./releases.mjs";

const current = await publicNames();

for (const release of releases())
  describe(`the names of ${release}`, () => {
    const { required, ...kinds } = JSON.parse(readFileSync(pathIn(release, "names.json"), "utf8"));
    const { internals } = rulingsOf(release);

    for (const [kind, owners] of Object.entries(kinds))
      test(`${kind}: no name is missing`, () => {
        const missing = Object.keys(owners).flatMap((owner) => difference(owner, owners, current[kind], internals));
        assert.deepEqual(missing, []);
      });

    test("no type that users build has a new required member", () => {
      const added = Object.keys(required).flatMap((owner) => difference(owner, current.required, required));
      assert.deepEqual(added, []);
    });
  });

/** The names that `owner` has in `these`, but in none of `those`. */
function difference(owner, these, ...those) {
  const namesIn = (owners) => owners?.[owner]?.match(/\S+/g) ?? [];
  const known = new Set(those.flatMap(namesIn));
  return namesIn(these)
    .filter((name) => !known.has(name))
    .map((name) => `${owner}: ${name}`);
}
