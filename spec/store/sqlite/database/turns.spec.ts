import { MemoryNetwork, MemoryStorage } from "../../../../lib/index.js";
import { openDatabaseIn } from "../../../../lib/open/sqlite/open.js";
import { settled, VirtualClock } from "../../../../lib/testing/index.js";
import { describeWithSqlite, scratchDirectories } from "../support.js";
import { PROGRAM } from "./support.js";

const PEERS = { a: "a", b: "b", c: "c" };

describeWithSqlite("members of openDatabase that take turns", () => {
  const emptyDirectory = scratchDirectories();

  it("hear at once that the leader's turn has ended, whatever commitNoticeDelayMs is", async () => {
    const clock = new VirtualClock();
    const network = new MemoryNetwork({ seed: 1, clock });
    network.setFaults({ delayMs: [1, 1] });
    /** The time stands still while a file call is under way. */
    async function drive<T>(work: Promise<T>): Promise<T> {
      const progress = { hasEnded: false };
      const result = work.finally(() => (progress.hasEnded = true));
      for (; !progress.hasEnded; clock.runNext())
        do await settled();
        while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
      return result;
    }
    const open = (id: string, seed: number) => {
      const wiring = { storage: new MemoryStorage(), transport: network.transport(), clock, seed };
      const node = { id, peers: PEERS, commitNoticeDelayMs: 30, ...wiring };
      return openDatabaseIn<typeof PROGRAM.transactions, object, undefined>(emptyDirectory(), {
        ...PROGRAM,
        node: node as never,
      });
    };
    const members = await drive(Promise.all(Object.keys(PEERS).map(open)));
    const write = async (db: (typeof members)[number]): Promise<number[]> => {
      const waits: number[] = [];
      while (waits.length < 20) {
        const startedAt = clock.now();
        await db.run("add", db.node.id);
        waits.push(clock.now() - startedAt);
      }
      return waits.slice(10); // until then, the members line up
    };
    const waits = await drive(Promise.all(members.map(write)));
    await drive(Promise.all(members.map((db) => db.stop())));
    // A turn takes two messages on the leader, and four on a follower.
    expect(Math.max(...waits.flat())).toBe(10);
  });
});
