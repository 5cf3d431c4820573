import { rmSync } from "node:fs";
import {
  createRaftNode,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  openSession,
  type Storage,
  waitFor,
  withSessions,
} from "../../lib/index.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { commands } from "../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import "../support/without-disk-threads.js";

const ALONE = { id: "a", peers: { a: "" } };
const VALUES = ["tenant-1", true, null, { name: "mine" }];

const adapters = () => ({ storage: new MemoryStorage(), transport: new MemoryNetwork().transport() });

describe("a field of the application's own is not taken for an optional ability", () => {
  test.each([
    ["storage", "space"],
    ["storage", "full"],
    ["storage", "saveCommit"],
    ["transport", "exposure"],
    ["transport", "certificateExpiryChanges"],
    ["transport", "socketAddresses"],
    ["transport", "maxPayloadBytes"],
    ["stateMachine", "versioning"],
    ["stateMachine", "prepare"],
    ["recovered", "commit"],
    ["recovered", "discarded"],
    ["recovered", "repaired"],
    ["recovered", "move"],
  ] as const)("%s.%s", async (part, name) => {
    for (const value of VALUES) {
      if (name === "discarded" && typeof value === "string") continue; // that is its shape
      const parts = { ...adapters(), stateMachine: new ListMachine() };
      const open = parts.storage.open.bind(parts.storage);
      if (part === "recovered") parts.storage.open = async (identity) => ({ ...(await open(identity)), [name]: value });
      else Object.defineProperty(parts[part], name, { value });
      const types: string[] = [];
      await using node = createRaftNode({ ...ALONE, ...parts, reporter: ({ type }) => void types.push(type) });
      await node.start();
      await waitFor(node, ({ leadership }) => leadership?.established === true);
      await node.propose("word");
      await node.takeSnapshot();
      await node.changeMembership({ add: { b: "anywhere" } });
      expect(await node.read("")).toEqual(["word"]);
      expect(types.filter((type) => /Corruption|Repaired/.test(type))).toEqual([]);
    }
  });

  test("the format of a machine inside withSessions", async () => {
    const machine = Object.assign(new ListMachine(), { format: "csv" });
    const apply = jest.spyOn(machine, "apply");
    const stateMachine = withSessions(machine, { resultCodec: msgpackCodec<number>() });
    await using node = createRaftNode({ ...ALONE, ...adapters(), stateMachine });
    await node.start();
    const { index, term } = await (await openSession(node)).propose("word");
    expect(apply.mock.calls).toEqual([[[{ index, term, command: "word" }]]]);
  });
});

test.each(["memory", "files"])(
  "a storage in %s keeps no commit of entries that a subclass holds back",
  async (kind) => {
    const [disk, path] = [new MemoryDisk(), temporaryDirectory()];
    const identity = { clusterId: "rxraft", nodeId: "a" };
    const create = (): Storage => (kind === "memory" ? new MemoryStorage(disk) : new FileStorage({ path }));
    const storage = create();
    await storage.open(identity);
    const hardState = { term: 3, votedFor: null };
    await storage.append({ id: 1, hardState, truncateAfter: null, entries: commands(1, 5, 2) });
    await storage.close();
    // The held append would continue the log, or replace its end.
    for (const last of [
      { index: 6, term: 2 },
      { index: 4, term: 3 },
    ]) {
      const holding = create();
      await holding.open(identity);
      holding.saveCommit?.(last, true);
      await holding.close();
      const next = create();
      expect((await next.open(identity)).commit).toBeUndefined();
      await next.close();
    }
    rmSync(path, { recursive: true });
  },
);
