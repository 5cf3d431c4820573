import { pause } from "../../../../lib/base/waits.js";
import { MemoryNetwork, MemoryStorage } from "../../../../lib/index.js";
import { openDatabaseIn } from "../../../../lib/open/sqlite/open.js";
import { settled, VirtualClock } from "../../../../lib/testing/index.js";
import { defined } from "../../../support/defined.js";
import { describeWithSqlite, scratchDirectories } from "../support.js";
import { PROGRAM } from "./support.js";

const PEERS = { a: "a", b: "b", c: "c" };
/** Each message takes 1 ms, and nothing else takes any time. */
const ROUND_MS = { ofLeader: 2, ofFollower: 4 };

describeWithSqlite("the waits of openDatabase", () => {
  const emptyDirectory = scratchDirectories();
  let clock: VirtualClock;
  let members: Awaited<ReturnType<typeof open>>[];

  /** The time stands still while a file call is under way. */
  async function drive<T>(work: Promise<T>): Promise<T> {
    const progress = { hasEnded: false };
    const result = work.finally(() => (progress.hasEnded = true));
    for (; !progress.hasEnded; clock.runNext())
      do await settled();
      while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
    return result;
  }

  function open(network: MemoryNetwork, id: string, seed: number) {
    const wiring = { storage: new MemoryStorage(), transport: network.transport(), clock, seed };
    const node = { id, peers: PEERS, commitNoticeDelayMs: 30, ...wiring } as never;
    return openDatabaseIn<typeof PROGRAM.transactions, object, undefined>(emptyDirectory(), { ...PROGRAM, node });
  }

  /** Calls again and again, each time from a task of its own. Resolves with the longest wait, once all have settled in. */
  async function longestWait(db: (typeof members)[number]): Promise<number> {
    const waits: number[] = [];
    while (waits.length < 20) {
      await new Promise<void>((resolve) => clock.yield(resolve));
      const startedAt = clock.now();
      await db.run("add", db.node.id);
      waits.push(clock.now() - startedAt);
    }
    return Math.round(Math.max(...waits.slice(10)));
  }

  beforeEach(async () => {
    clock = new VirtualClock();
    const network = new MemoryNetwork({ seed: 1, clock });
    network.setFaults({ delayMs: [1, 1] });
    members = await drive(Promise.all(Object.keys(PEERS).map((id, seed) => open(network, id, seed))));
  });
  afterEach(() => drive(Promise.all(members.map((db) => db.stop()))));

  it("last one round for each member that writes, whatever commitNoticeDelayMs is", async () => {
    const waits = await drive(Promise.all(members.map(longestWait)));
    expect(Math.max(...waits)).toBe(ROUND_MS.ofLeader + 2 * ROUND_MS.ofFollower);
  });

  it("last one round for all callers of a member, even if one has begun during the round of another", async () => {
    await drive(Promise.all(members.map((db) => db.run("add", "first"))).then(() => pause(500, clock)));
    const follower = defined(members.find(({ metrics }) => metrics.value.role === "follower"));
    const late = pause(1, clock).then(() => longestWait(follower));
    expect(await drive(Promise.all([longestWait(follower), late]))).toEqual([ROUND_MS.ofFollower, ROUND_MS.ofFollower]);
  });
});
