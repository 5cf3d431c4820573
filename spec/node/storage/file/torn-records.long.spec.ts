import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { defined } from "../../../support/defined.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { SEED } from "../../../support/seed.js";
import "../../../support/without-disk-threads.js";
import { numbers } from "../children/random.js";
import { after, EMPTY, nextOperation, perform, type Content } from "../crashes/history.js";
import { IDENTITY, checkAfterCrash } from "../crashes/verdict.js";

const OPERATIONS = 40;
const SECTOR_BYTES = 512;

/**
 * Simulates power cuts without recorded system calls, so the test runs on every machine.
 * (storage-power-cut.long.spec.ts records system calls.) A power cut during a write leaves some sectors of the record,
 * and zeros in the other sectors.
 */
describe("a log record that was not written completely before a crash", () => {
  it("has no effect, whichever sectors were written", async () => {
    const random = numbers(SEED);
    const parent = temporaryDirectory();
    const path = join(parent, "whole");
    const storage = new FileStorage({ path });
    try {
      await storage.open(IDENTITY);
      let content: Content = EMPTY;
      let cuts = 0;
      // With some seeds, few records are torn. The run then goes on until there are enough.
      for (let id = 1; id <= OPERATIONS || (cuts <= OPERATIONS / 4 && id <= 10 * OPERATIONS); id++) {
        const operation = nextOperation(content, random);
        const before = filesOf(path);
        await perform(storage, content, operation, id);
        if (operation.type === "write") {
          const share = [100, 50, 5][random(3)] ?? 0;
          const whole = filesOf(path);
          const { torn, isWhole } = cutShort(before, whole, () => random(100) < share);
          const found = after(content, operation);
          await checkAfterCrash(written(join(parent, `torn-${id}`), torn), [isWhole ? found : content]);
          await checkAfterCrash(written(join(parent, `whole-${id}`), whole), [found]);
          if (!isWhole) cuts++;
        }
        content = after(content, operation);
      }
      expect(cuts).toBeGreaterThan(OPERATIONS / 4);
    } finally {
      await storage.close();
      rmSync(parent, { recursive: true, force: true });
    }
  });
});

/**
 * Replaces sectors of the last record with zeros. `keeps` is called for each sector and returns true if the sector
 * stays. The last record is in the last changed file of the log. It consists of the sectors that differ between
 * `before` and `after`.
 */
function cutShort(
  before: ReadonlyMap<string, Buffer>,
  after: ReadonlyMap<string, Buffer>,
  keeps: () => boolean,
): { readonly torn: Map<string, Buffer>; readonly isWhole: boolean } {
  const name = defined(
    [...after.keys()]
      .filter((each) => each.startsWith("log-") && !sectorsOf(before.get(each), after.get(each)).next().done)
      .sort()
      .at(-1),
    "the file of the record",
  );
  const later = defined(after.get(name), "its bytes");
  const bytes = Buffer.from(later);
  let isWhole = true;
  for (const at of sectorsOf(before.get(name), later)) {
    if (keeps()) continue;
    bytes.fill(0, at, at + SECTOR_BYTES);
    isWhole = false;
  }
  return { torn: new Map(after).set(name, bytes), isWhole };
}

/**
 * Returns the offsets of the sectors in which the two versions of a file differ. Skips the first sector. If there is no
 * earlier version, compares with zeros.
 */
function* sectorsOf(earlier: Buffer | undefined, later: Buffer = Buffer.alloc(0)): Generator<number> {
  const zeros = Buffer.alloc(SECTOR_BYTES);
  for (let at = SECTOR_BYTES; at < later.length; at += SECTOR_BYTES) {
    if (
      later.compare(
        earlier ?? zeros,
        earlier === undefined ? 0 : at,
        (earlier === undefined ? 0 : at) + SECTOR_BYTES,
        at,
        at + SECTOR_BYTES,
      ) !== 0
    )
      yield at;
  }
}

function filesOf(path: string): Map<string, Buffer> {
  const names = readdirSync(path).filter((name) => /^(rxraft\.json|log-\d+|snapshot)$/.test(name));
  return new Map(names.map((name) => [name, readFileSync(join(path, name))]));
}

function written(path: string, files: ReadonlyMap<string, Buffer>): string {
  mkdirSync(path);
  for (const [name, bytes] of files) writeFileSync(join(path, name), bytes);
  return path;
}
