import assert from "node:assert/strict";
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { RaftError } from "../../../../lib/base/errors.js";
import type { RecoveredState } from "../../../../lib/base/ports.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { assertEntries, bytesOf, commands, Store } from "../../../../lib/testing/storage-fixture.js";
import "../../../support/without-disk-threads.js";
import { numbers } from "./random.js";

/**
 * Creates a store in the directory argv[2]. Then tries argv[4] random bits, with the seed argv[3]: each try copies the
 * store, flips one bit of the copy and uses the copy. Prints the bit before each try, and the outcome after the try.
 * Exits with 1 if the store returns wrong data.
 */

const [directory = "", seed = "1", tries = "100"] = process.argv.slice(2);
const [pristine, damaged] = [join(directory, "pristine"), join(directory, "damaged")];
const SNAPSHOT = bytesOf(300_000, 7);
const COMPACTED = 37;
const LAST = 450;
const HARD_STATE = { term: 9, votedFor: "somebody" };

function storeIn(path: string): Store {
  return new Store({ create: () => new FileStorage({ path }), crash: () => undefined, dispose: () => undefined });
}

/**
 * Creates a store with several segments, records of one and of several blocks, truncated blocks, a compacted log and a
 * snapshot.
 */
async function makePristine(): Promise<void> {
  const store = storeIn(pristine);
  await store.open();
  for (let index = 1; index <= LAST; index++) await store.write({ entries: commands(index, index, 1, bytesAt(index)) });
  await store.write({ entries: commands(LAST + 1, LAST + 60, 1, 3000) });
  await store.write({ hardState: HARD_STATE, truncateAfter: LAST });
  await store.save(COMPACTED + 5, 1, SNAPSHOT);
  await store.storage.compact(COMPACTED);
  await store.storage.close();
}

function bytesAt(index: number): number {
  return index % 30 === 0 ? 9000 : 1700;
}

async function check(store: Store, state: RecoveredState, compacted: number, last: number): Promise<void> {
  assert.deepEqual(
    [state.hardState, state.compacted.index, state.lastLog.index, state.snapshot?.last.index],
    [HARD_STATE, compacted, last, COMPACTED + 5],
  );
  const entries = await store.readAll(compacted + 1, last);
  assertEntries(
    entries,
    Array.from({ length: last - compacted }, (_, i) => compacted + 1 + i).flatMap((index) =>
      commands(index, index, 1, bytesAt(index)),
    ),
  );
  assert.ok(Buffer.from(SNAPSHOT).equals(await store.snapshotBytes()), "the snapshot");
}

/** Reads all data, writes more, and reads all data again. */
async function use(): Promise<string> {
  const store = storeIn(damaged);
  try {
    const state = await store.open();
    const compacted = state.repaired === undefined ? COMPACTED : COMPACTED + 5;
    await check(store, state, compacted, LAST);
    for (let i = 1; i <= 6; i++) await store.write({ entries: commands(LAST + i, LAST + i, 1, bytesAt(LAST + i)) });
    await store.write({ truncateAfter: LAST + 3 });
    await check(store, await store.reopen(), compacted, LAST + 3);
    return "harmless";
  } catch (error) {
    if (!(error instanceof RaftError)) throw error;
    assert.match(
      error.message,
      /restore|upgrade|checksum|move this node's data directory aside|version that wrote|can't be opened|the write failed/,
    );
    return `refused: ${error.message}`;
  } finally {
    await store.storage.close();
  }
}

const random = numbers(Number(seed));
rmSync(pristine, { recursive: true, force: true });
await makePristine();
const names = readdirSync(pristine);
const contents = new Map(names.map((name) => [name, readFileSync(join(pristine, name))]));
const segments = names.filter((each) => each.startsWith("log-"));
/** The number of bytes in each segment, without the zeros at its end. */
const written = segments.map((each) => usedBytes(contents.get(each) ?? Buffer.alloc(0)));

function usedBytes(bytes: Buffer): number {
  let used = bytes.length;
  while (bytes[used - 1] === 0) used--;
  return used;
}

/**
 * Chooses a random byte. Half of the choices are near the start of a sector, where the header of a segment or of a
 * record may be.
 */
function place(): { readonly name: string; readonly offset: number } {
  if (random(2) === 0) {
    const chosen = random(segments.length);
    return {
      name: segments[chosen] ?? "",
      offset: 512 * random(Math.ceil((written[chosen] ?? 0) / 512)) + random(120),
    };
  }
  const name = names[random(names.length)] ?? "";
  return { name, offset: random(contents.get(name)?.length ?? 0) };
}

for (let left = Number(tries); left > 0; left--) {
  const { name, offset } = place();
  const bit = random(8);
  rmSync(damaged, { recursive: true, force: true });
  mkdirSync(damaged);
  for (const each of names) copyFileSync(join(pristine, each), join(damaged, each));
  const content = Buffer.from(contents.get(name) ?? "");
  content[offset] = (content[offset] ?? 0) ^ (1 << bit);
  writeFileSync(join(damaged, name), content);
  writeSync(1, `${name} byte ${offset} bit ${bit}: `);
  writeSync(1, `${await use()}\n`);
}
