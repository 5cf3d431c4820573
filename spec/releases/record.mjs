// Records the data of this build as a release, and freezes its folder. Without names, it records all fixtures.
// Usage: node spec/releases/record.mjs <release> [name…]
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { closeBrowser } from "./browser.mjs";
import { reserveFixturePorts, scratch } from "./common.mjs";
import { CHECKSUMS, checksumsOf, hasFixtures, pathIn } from "./releases.mjs";
import { SERVICE_FIXTURES } from "./service-fixtures.mjs";
import { STORE_FIXTURES } from "./store-fixtures.mjs";

const [release, ...names] = process.argv.slice(2);
if (release === undefined) refuse("usage: node spec/releases/record.mjs <release> [name…]");
if (existsSync(pathIn(release, CHECKSUMS))) refuse(`${release} is recorded and frozen; name a new release`);
if (!hasFixtures(release)) refuse(`${release} needs no fixtures, because WITHOUT_FIXTURES in releases.mjs lists it`);

await recordFixtures();
writeFileSync(pathIn(release, CHECKSUMS), checksumsOf(release));

async function recordFixtures() {
  await reserveFixturePorts();
  mkdirSync(pathIn(release, "fixtures"), { recursive: true });
  for (const [name, make] of Object.entries({ ...STORE_FIXTURES, ...SERVICE_FIXTURES })) {
    if (names.length > 0 && !names.includes(name)) continue;
    const folder = scratch();
    writeFileSync(join(folder, "expected.json"), JSON.stringify(await make(folder), null, 2));
    const file = pathIn(release, "fixtures", `${name}.tar.gz`);
    const flags = ["--owner=0", "--group=0", "--numeric-owner", "--exclude=lock-*"];
    writeFileSync(file, execFileSync("tar", ["-czf", "-", ...flags, "."], { cwd: folder, maxBuffer: Infinity }));
    console.log(`Wrote ${file}`);
  }
  await closeBrowser();
}

function refuse(message) {
  console.error(message);
  process.exit(2);
}
