/** What a node refuses of a storage of the application, and what it still opens. */
import { createCipheriv, createDecipheriv } from "node:crypto";
import { rmSync } from "node:fs";
import { buffer } from "node:stream/consumers";
import { firstValueFrom } from "rxjs";
import {
  createRaftNode,
  ofType,
  MemoryNetwork,
  type RaftNode,
  type Storage,
  StorageError,
  waitFor,
} from "../../lib/index.js";
import { hashOf } from "../../lib/core/identity.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { MemoryDisk, MemoryStorage } from "../../lib/node/storage/memory.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import "../support/without-disk-threads.js";

type Node = RaftNode<string, number, string, string[]>;

async function open(storage: Storage, stateMachine = new ListMachine()): Promise<Node> {
  const transport = new MemoryNetwork().transport();
  const node = createRaftNode({ id: "a", peers: { a: "a" }, stateMachine, storage, transport });
  await node.start();
  await waitFor(node, ({ leadership }) => leadership?.established === true);
  return node;
}

async function storeWords(storage: Storage): Promise<void> {
  await using node = await open(storage);
  await node.proposeBatch(["one", "two"]);
  await node.takeSnapshot();
  await node.propose("three");
}

async function wordsIn(storage: Storage): Promise<string[]> {
  await using node = await open(storage);
  return await node.read("all");
}

async function* oneChunk(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes;
}

describe("a storage without an incarnation", () => {
  class Anonymous extends MemoryStorage {
    override async open(...values: Parameters<Storage["open"]>): Promise<never> {
      const { incarnation: _, ...required } = await super.open(...values);
      return required as never;
    }
  }

  test("is refused while it is empty, before anything is written", async () => {
    const [storage, machine] = [new Anonymous(), new ListMachine()];
    const append = jest.spyOn(storage, "append");
    const opening = open(storage, machine);
    await expect(opening).rejects.toThrow(StorageError);
    await expect(opening).rejects.toThrow(/has no `incarnation`.*store a random whole number/);
    expect([append.mock.calls, machine.resets]).toEqual([[], 0]);
  });

  test("opens if it has data", async () => {
    const disk = new MemoryDisk();
    // Earlier releases let such a storage begin, and took a hash of the node's id for its incarnation.
    const first = new MemoryStorage(disk);
    const state = first.open.bind(first);
    first.open = async (identity) => ({ ...(await state(identity)), incarnation: hashOf("a") });
    await storeWords(first);
    expect(await wordsIn(new Anonymous(disk))).toEqual(["one", "two", "three"]);
  });
});

test("a storage that reports too few bytes, as one that compresses may, sends no peer a cut snapshot", async () => {
  const [network, storage, joiner] = [new MemoryNetwork(), new MemoryStorage(), new ListMachine()];
  const read = storage.readSnapshot.bind(storage);
  storage.readSnapshot = async () => {
    const found = await read(0);
    const bytes = found && (await buffer(found.chunks));
    const chunks = (async function* () {
      for (const byte of bytes ?? []) yield Uint8Array.of(byte);
    })();
    return found && { meta: { ...found.meta, bytes: 3 }, chunks };
  };
  const wiring = (id: string) => ({ id, transport: network.transport() });
  await using a = createRaftNode({ ...wiring("a"), peers: { a: "a" }, stateMachine: new ListMachine(), storage });
  await using b = createRaftNode({ ...wiring("b"), stateMachine: joiner, storage: new MemoryStorage() });
  await Promise.all([a.start(), b.start()]);
  await waitFor(a, ({ leadership }) => leadership?.established === true);
  await a.proposeBatch(["one", "two"]);
  a.compactLog((await a.takeSnapshot()).last.index);
  const sent = firstValueFrom(a.events.pipe(ofType("SnapshotSent")));
  await a.changeMembership({ add: { b: "b" } });
  expect([(await sent).outcome, joiner.words]).toEqual(["failed", []]);
});

describe.each(["memory", "files"])("a wrapper of a storage in %s", (kind) => {
  const [key, iv] = [Buffer.alloc(32, 1), Buffer.alloc(16, 2)];
  let disk: MemoryDisk;
  let path: string;
  beforeEach(() => void ([disk, path] = [new MemoryDisk(), temporaryDirectory()]));
  afterEach(() => rmSync(path, { recursive: true }));

  const inner = (): Storage => (kind === "memory" ? new MemoryStorage(disk) : new FileStorage({ path }));

  /** Changes what `readSnapshot` returns. */
  function reading(storage: Storage, change: (stored: Buffer) => Buffer, isMended = false): Storage {
    const read = storage.readSnapshot.bind(storage);
    storage.readSnapshot = async (offset) => {
      const found = await read(0);
      if (found === null) return null;
      const bytes = change(await buffer(found.chunks));
      const meta = isMended ? { ...found.meta, bytes: bytes.length } : found.meta;
      return { meta, chunks: oneChunk(bytes.subarray(offset)) };
    };
    return storage;
  }

  /** The padding makes a stored snapshot longer than the plain one. */
  function encrypting(isMended: boolean): Storage {
    const storage = inner();
    const save = storage.saveSnapshot.bind(storage);
    storage.saveSnapshot = async (meta, chunks, options) => {
      const cipher = createCipheriv("aes-256-cbc", key, iv);
      return save(meta, oneChunk(Buffer.concat([cipher.update(await buffer(chunks)), cipher.final()])), options);
    };
    const decrypt = (stored: Buffer): Buffer => {
      const decipher = createDecipheriv("aes-256-cbc", key, iv);
      return Buffer.concat([decipher.update(stored), decipher.final()]);
    };
    return reading(storage, decrypt, isMended);
  }

  test("that returns a short snapshot fails the start, and the data stays whole", async () => {
    await storeWords(inner());
    const opening = open(reading(inner(), (stored) => stored.subarray(0, 3)));
    await expect(opening).rejects.toThrow(StorageError);
    await expect(opening).rejects.toThrow("storage has returned 3 bytes of a snapshot whose `meta.bytes` is 7");
    expect(await wordsIn(inner())).toEqual(["one", "two", "three"]);
  });

  test("that returns a short snapshot fails an export", async () => {
    await using node = await open(reading(inner(), (stored) => stored.subarray(0, 1)));
    await node.propose("one");
    await expect(buffer((await node.exportSnapshot()).chunks)).rejects.toThrow(StorageError);
  });

  test("that encrypts and reports the stored length opens its data once it is mended as the error shows", async () => {
    await storeWords(encrypting(false));
    await expect(open(encrypting(false))).rejects.toThrow("`{ meta: { ...meta, bytes: decryptedLength }, chunks }`");
    expect(await wordsIn(encrypting(true))).toEqual(["one", "two", "three"]);
  });
});
