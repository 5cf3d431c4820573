import { rmSync } from "node:fs";
import { join } from "node:path";
import { openRaftNode, waitFor } from "../../../lib/index.js";
import { recoverLostMajority, restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { longButFirst } from "../../support/long.js";
import { reservePorts } from "../../support/ports.js";

const PATIENCE = { timeoutMs: 60_000 };
const root = temporaryDirectory();
afterAll(() => rmSync(root, { recursive: true, force: true }));

class ComparableList extends ListMachine {
  comparable() {
    return { data: this.words };
  }
}

longButFirst(describe.each)([
  { isolate: true, Machine: ListMachine },
  { isolate: true, Machine: ComparableList },
  { isolate: false, Machine: ListMachine },
])("a plain node with $Machine.name and isolate: $isolate", ({ isolate, Machine }) => {
  it("gives an empty member the state and a vote, after a restore and after a recovery", async () => {
    const folder = join(root, `${Machine.name}-${isolate}`);
    const [a, b] = await reservePorts(2);
    const peers = { a: `127.0.0.1:${a}`, b: `127.0.0.1:${b}` };
    const open = (id: string, directory: string, members: Record<string, string> = peers) =>
      openRaftNode({ id, peers: members, dataDir: join(folder, directory), stateMachine: new Machine(), isolate });
    async function wordsOfEmptyMember(directory: string) {
      await using _first = await open("a", "restored");
      await using second = await open("b", directory);
      await waitFor(second, ({ membership }) => membership.committed.voters.includes("b"), PATIENCE);
      return await second.read("all", { consistency: "stale" });
    }
    {
      await using old = await open("a", "old", { a: peers.a });
      await waitFor(old, ({ leadership }) => leadership?.established === true, PATIENCE);
      await old.propose("saved");
      await saveBackup(old, join(folder, "backup"));
    }

    await restoreBackup(join(folder, "backup"), { id: "a", peers, dataDir: join(folder, "restored") });
    expect(await wordsOfEmptyMember("empty")).toEqual(["saved"]);

    await recoverLostMajority(join(folder, "restored"));
    expect(await wordsOfEmptyMember("empty again")).toEqual(["saved"]);
  });
});
