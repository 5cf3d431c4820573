import * as fc from "fast-check";
import { ByteReader, concatBytes } from "../../../lib/base/chunks.js";
import { EncodingError, msgpackCodec, type SessionCommand, withSessions } from "../../../lib/index.js";
import { MAX_KEYS } from "../../../lib/store/sessions/command-meta.js";
import { HashIndex } from "../../../lib/store/sessions/keys/hash-index.js";
import { KEY_LIMIT } from "../../../lib/store/sessions/keys/key-limits.js";
import { KeyTable } from "../../../lib/store/sessions/keys/key-table.js";
import { PackedKeys } from "../../../lib/store/sessions/keys/packed-keys.js";
import { decodeTable } from "../../../lib/store/sessions/table-codec.js";
import { chunked } from "../../../lib/testing/storage-fixture.js";

type Step =
  { user: string; name: string; hash: number; length: number; maxBytes?: number | undefined } | { minutes: number };

/** Indexes as large as those after a recovery. */
const SESSION = 2 ** 45;

/** Answers each command with a text of that length. */
const newMachine = () =>
  withSessions<number, string>(
    {
      apply: (batch) => batch.map(({ command }) => "x".repeat(command)),
      snapshot: () => chunked(new Uint8Array(0), 1),
      restore: async () => undefined,
      reset: () => undefined,
    },
    { resultCodec: msgpackCodec() },
  );

function logOf(steps: readonly Step[]) {
  let [minute, sequence] = [0, 0];
  const commands = steps.flatMap((step): object[] => {
    if ("minutes" in step)
      return Array.from({ length: step.minutes }, () => ({
        type: "expire",
        format: 2,
        sessions: [],
        minute: minute++,
      }));
    const { user, length, ...key } = step;
    const numbers = { session: SESSION, ackedThrough: sequence++, sequence, wallTime: 1 };
    return [{ type: "command", ...numbers, format: key.maxBytes ? 6 : 3, terms: { user, key }, command: length }];
  });
  return [{ type: "openSession", wallTime: 1 }, ...commands].map((command, at) => ({
    index: SESSION + at,
    term: 1,
    command: command as SessionCommand<number>,
  }));
}

async function snapshotOf(machine: ReturnType<typeof newMachine>, chunks = machine.snapshot()) {
  const parts = [];
  for await (const chunk of chunks) parts.push(chunk);
  return Buffer.from(concatBytes(parts));
}

/** The rules, on a plain list. */
function expectedOf(steps: readonly Step[]): unknown[] {
  let keys: { user: string; name: string; hash: number; length: number; minute: number; index: number }[] = [];
  let [minute, index, limit] = [0, SESSION, 0];
  return steps.flatMap((step): unknown => {
    index += "minutes" in step ? step.minutes : 1;
    if ("minutes" in step) {
      minute += step.minutes;
      keys = keys.filter((key) => key.minute + 60 >= minute);
      return [];
    }
    limit = step.maxBytes ?? limit;
    const known = keys.find(({ user, name }) => user === step.user && name === step.name);
    if (known && known.hash !== step.hash) return { type: "refused", reason: "keyReused" };
    if (known && known.length > 4_093) return { type: "forgotten", index: known.index, term: 1 };
    if (known) return { type: "applied", index: known.index, term: 1, value: "x".repeat(known.length) };
    const more = [...keys, { ...step, minute, index }];
    const sum = (list: typeof keys) =>
      list.reduce((n, key) => n + (limit ? 64 + Buffer.byteLength(key.user + key.name) : 1), 0);
    if (step.user !== "" && sum(more.filter(({ user }) => user === step.user)) > (limit / 20 || MAX_KEYS.ofUser))
      return { type: "refused", reason: "keysOfUser" };
    if (sum(more) > (limit || MAX_KEYS.all)) return { type: "refused", reason: "keys" };
    keys = more;
    return { type: "applied", index, term: 1, value: "x".repeat(step.length) };
  });
}

afterEach(() => jest.restoreAllMocks());

describe("the idempotency keys of a state machine", () => {
  it("follow their rules, however the log is batched and wherever a snapshot is restored", async () => {
    jest.replaceProperty(MAX_KEYS, "all", 6);
    jest.replaceProperty(MAX_KEYS, "ofUser", 2);
    const write = fc.record({
      user: fc.constantFrom("", "", "a", "ab", "é😀", "語".repeat(256)),
      name: fc.constantFrom("b", "bb", "\0", "😀", "語".repeat(256), "本".repeat(256), "k".repeat(200)),
      hash: fc.constantFrom(0, 0, 0, Number.MAX_SAFE_INTEGER),
      length: fc.constantFrom(0, 127, 4_093, 4_093, 4_094),
      maxBytes: fc.constantFrom(...new Array<undefined>(20).fill(undefined), 1_400, 3_000, 100_000),
    });
    const step = fc.oneof({ arbitrary: write, weight: 12 }, fc.record({ minutes: fc.constantFrom(1, 30, 60) }));
    const seen = new Set<string>();
    const property = fc.property(
      fc.array(step, { maxLength: 100, size: "max" }),
      fc.integer({ min: 5, max: 90 }),
      async (steps, size) => {
        const log = logOf(steps);
        const whole = newMachine();
        const results = await whole.apply(log);
        expect(results.slice(1).filter(({ type }: { type: string }) => type !== "expired")).toEqual(expectedOf(steps));
        let inParts = newMachine();
        for (let at = 0; at < log.length; at += size) {
          const snapshot = await snapshotOf(inParts);
          await (inParts = newMachine()).restore(chunked(snapshot, 5_000));
          expect(await inParts.apply(log.slice(at, at + size))).toEqual(results.slice(at, at + size));
        }
        expect((await snapshotOf(inParts)).equals(await snapshotOf(whole))).toBe(true);
        for (const result of results) seen.add("reason" in result ? result.reason : result.type);
      },
    );
    await fc.assert(property, { numRuns: 60, seed: 1 });
    expect([...seen].sort()).toEqual(["applied", "expired", "forgotten", "keyReused", "keys", "keysOfUser", "opened"]);
  });

  it.each([
    [undefined, 5],
    [10_000, 9],
  ])("with the limit %s have a snapshot of version %d, which later entries don't change", async (maxBytes, version) => {
    const log = logOf(
      [..."12"].flatMap((name) => [{ user: "ann", name, hash: 1, length: 3, maxBytes }, { minutes: 61 }]),
    );
    const machine = newMachine();
    await machine.apply(log.slice(0, 2));
    const [before, begun] = [await snapshotOf(machine), machine.snapshot()];
    await machine.apply(log.slice(2));
    expect([await snapshotOf(machine, begun), before.readUInt32BE(4)]).toEqual([before, version]);
  });

  it("stay as they are if a storage changes the chunks of a snapshot in place", async () => {
    const machine = newMachine();
    await machine.apply(logOf([{ user: "ann", name: "k", hash: 1, length: 3, maxBytes: 10_000 }]));
    const before = await snapshotOf(machine);
    for await (const chunk of machine.snapshot()) chunk.fill(0);
    expect(await snapshotOf(machine)).toEqual(before);
  });

  it("need no global `crypto`", async () => {
    const own = Object.getOwnPropertyDescriptor(globalThis, "crypto") as PropertyDescriptor;
    const write = { user: "ann", name: "k", hash: 1, length: 3 };
    Reflect.deleteProperty(globalThis, "crypto");
    try {
      expect((await newMachine().apply(logOf([write, write]))).slice(1)).toEqual(expectedOf([write, write]));
    } finally {
      Object.defineProperty(globalThis, "crypto", own);
    }
  });

  it("refuse a snapshot in which a key overruns its page", async () => {
    const machine = newMachine();
    await machine.apply(logOf([{ user: "ann", name: "k", hash: 1, length: 3, maxBytes: 10_000 }]));
    const bytes = await snapshotOf(machine);
    bytes[bytes.indexOf("ann") - 1] = 200;
    await expect(decodeTable(new ByteReader(chunked(bytes, 7)), new PackedKeys())).rejects.toThrow(EncodingError);
  });
});

describe("the results of keys with a limit in bytes", () => {
  const [LARGE, SMALL] = [new Uint8Array(4_096), new Uint8Array(256)];
  let table: KeyTable;
  let index = 0;
  beforeEach(() => (table = new KeyTable({ minute: 0, ...KEY_LIMIT })));

  function begin(user: string, isOfClient: boolean) {
    const record = { index: (index += 1), term: 1, bytes: null };
    table.add(user, { name: String(index), hash: 1 }, record, isOfClient);
    return (bytes: Uint8Array) => {
      table.noteResult(record, bytes, () => null);
      return table.find(user, String(record.index))?.result.bytes?.length === bytes.length;
    };
  }

  function countKept(count: number, user: string, isOfClient: boolean, bytes = LARGE) {
    const kept = Array.from({ length: count }, () => begin(user, isOfClient)).filter((end) => end(bytes));
    table.settle();
    return kept.length;
  }

  it.each([true, false])("take at most 20 MiB for one user, unless they are small; of a client: %s", (isOfClient) => {
    expect(countKept(5_200, "ann", isOfClient)).toBe(5_120);
    expect([countKept(1, "ann", isOfClient, SMALL), countKept(1, "bob", isOfClient)]).toEqual([1, 1]);
  });

  it("take at most 128 MiB in all, but those of a member are kept within the limit on the number of keys", () => {
    jest.replaceProperty(MAX_KEYS, "all", 32_810);
    expect(countKept(32_800, "", true)).toBe(32_768);
    expect(countKept(20, "", false)).toBe(10);
  });

  it("get no room from an expiry that follows them in their batch", () => {
    countKept(5_120, "ann", true);
    for (let minute = 0; minute < 60; minute += 1) table.endMinute(minute);
    const before = begin("ann", true);
    table.endMinute(60);
    const after = begin("ann", true);
    expect([before(LARGE), after(LARGE)]).toEqual([false, true]);
    table.settle();
    expect(table.view().pages).toHaveLength(2);
  });

  it("are loaded into the same pages and counts, also where a minute has several segments", () => {
    countKept(5_000, "ann", true);
    const packed = new PackedKeys();
    for (const page of table.view().pages) packed.load(page);
    const first = index;
    const [original, loaded] = [table, new KeyTable(table.view(), packed)].map((each) => {
      [table, index] = [each, first];
      expect(countKept(200, "ann", true)).toBe(120);
      return Buffer.concat(table.view().pages.map(({ records }) => records));
    }) as [Buffer, Buffer];
    expect(loaded.equals(original)).toBe(true);
  });
});

test("a hash index keeps items with one hash apart, also across its end", () => {
  const index = new HashIndex<{ hash: number; at: number }>(({ at }, address) => at === address);
  const addresses = Array.from({ length: 50 }, (_, at) => at);
  for (const at of addresses) index.set({ hash: -1, at }, at);
  expect([...addresses, 50].map((at) => index.get({ hash: -1, at }))).toEqual([...addresses, undefined]);
});
