// Each folder beside this file belongs to one release.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";

export const CHECKSUMS = "SHA256SUMS";

export function releases() {
  const folders = readdirSync(import.meta.dirname, { withFileTypes: true }).filter((entry) => entry.isDirectory());
  assert.notEqual(folders.length, 0, "there is no release to check");
  return folders.map(({ name }) => name);
}

export function pathIn(release, ...parts) {
  return join(import.meta.dirname, release, ...parts);
}

/**
 * The differences from a release that are no breaks. `programs` maps the name of a program to the reason why it no longer
 * works. `internals` maps a type to its members that were never meant for users.
 */
export function rulingsOf(release) {
  const file = pathIn(release, "rulings.json");
  return existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : { programs: {}, internals: {} };
}

/** The checksums of the files of a release, in the format of `sha256sum`. */
export function checksumsOf(release) {
  const checksumOf = (file) =>
    createHash("sha256")
      .update(readFileSync(pathIn(release, file)))
      .digest("hex");
  return readdirSync(pathIn(release), { recursive: true })
    .filter((file) => file !== CHECKSUMS && statSync(pathIn(release, file)).isFile())
    .sort()
    .map((file) => `${checksumOf(file)}  ${file}\n`)
    .join("");
}
