import { rmSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom, filter } from "rxjs";
import { findFree } from "../../../lib/cli/cluster.js";
import { openReplicated, type ReplicatedStore } from "../../../lib/index.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import "../../support/without-disk-threads.js";

const root = temporaryDirectory();
const stores: ReplicatedStore<string[], string>[] = [];
afterEach(() => Promise.all(stores.splice(0).map((store) => store.stop())));
afterAll(() => rmSync(root, { recursive: true, force: true }));

async function open(id: string, peers: Record<string, string>): Promise<ReplicatedStore<string[], string>> {
  const dataDir = join(root, `${id} of ${peers["a"] ?? ""}`);
  const node = { id, peers, dataDir, isolate: false, requestTimeoutMs: 600_000, drainTimeoutMs: 0 };
  const reducer = (words: string[], word: string): string[] => [...words, word];
  const store = await openReplicated({ node, initial: [] as string[], reducer });
  stores.push(store);
  return store;
}

test.each(["before", "after"])(
  "a node at the old address of another service's node, started %s its peers, joins its own service",
  async (order) => {
    const [a = "", b = "", c = "", otherA = "", otherC = ""] = (await findFree(5)).map((port) => `127.0.0.1:${port}`);
    const [one, two] = [
      { a, b, c },
      { a: otherA, b, c: otherC },
    ];
    const [first, gone] = await Promise.all([open("a", one), open("b", one), open("c", one)]);
    await first.dispatch("of one");
    await gone.stop();

    const openPeers = (): Promise<unknown> => Promise.all([open("a", two), open("c", two)]);
    if (order === "after") await openPeers();
    const heir = await open("b", two);
    if (order === "before") {
      const refusals = heir.events.pipe(filter((e) => e.type === "FoundingDelayed" && e.message.includes("Refused")));
      await firstValueFrom(refusals);
      await openPeers();
    }
    await heir.dispatch("of two");
    expect([await first.read(), await heir.read()]).toEqual([["of one"], ["of two"]]);
  },
);
