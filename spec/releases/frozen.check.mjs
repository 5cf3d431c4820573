// The check of the data proves nothing if the fixtures of a release are adapted to later code.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { CHECKSUMS, checksumsOf, fixtureFolders, pathIn } from "./releases.mjs";

for (const release of fixtureFolders())
  test(`the files of ${release} are as they were recorded`, () =>
    assert.equal(checksumsOf(release), readFileSync(pathIn(release, CHECKSUMS), "utf8")));
