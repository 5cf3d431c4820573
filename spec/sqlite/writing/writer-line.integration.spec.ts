import { pause } from "../../../lib/base/waits.js";
import { Speculation } from "../../../lib/sqlite/writing/speculation.js";
import { defined } from "../../support/defined.js";
import { scratchDirectories } from "../support.js";
import { PROGRAM } from "../databases.js";
import { VirtualDatabases } from "../virtual-databases.js";

/** Each message takes 1 ms, and nothing else takes any time. */
const ROUND_MS = { ofLeader: 2, ofFollower: 4 };

describe("the waits of openDatabase", () => {
  const emptyDirectory = scratchDirectories();
  let cluster: VirtualDatabases<typeof PROGRAM.transactions>;

  /** Calls again and again, each time from a task of its own. Resolves with the longest wait, once all have settled in. */
  async function longestWait(db: (typeof cluster.members)[number]): Promise<number> {
    const { clock } = cluster;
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
    cluster = new VirtualDatabases();
    await cluster.open(emptyDirectory, PROGRAM, { commitNoticeDelayMs: 30 });
    // The members get ready at different times, and the calls of a test must begin together.
    await cluster.drive(Promise.all(cluster.members.map((db) => db.run("add", "first"))));
    await cluster.advance(500);
  });
  afterEach(async () => {
    await cluster.stop();
    jest.restoreAllMocks();
  });

  it("last one round, although both followers write", async () => {
    const [, ...followers] = cluster.byRole;
    const waits = await cluster.drive(Promise.all(followers.map(longestWait)));
    expect(waits).toEqual([ROUND_MS.ofFollower, ROUND_MS.ofFollower]);
  });

  it("last two rounds of a follower while the leader writes too", async () => {
    const [leader, ...followers] = cluster.byRole;
    const waits = Promise.all(followers.map(longestWait));
    const progress = { hasEnded: false };
    const keepWriting = async (): Promise<void> => {
      while (!progress.hasEnded) await longestWait(leader);
    };
    await cluster.drive(Promise.all([waits.finally(() => (progress.hasEnded = true)), keepWriting()]));
    expect(await waits).toEqual([2 * ROUND_MS.ofFollower, 2 * ROUND_MS.ofFollower]);
  });

  it("last one round for each busy member that writes, whatever commitNoticeDelayMs is", async () => {
    jest.spyOn(Speculation.prototype, "isWorthwhile", "get").mockReturnValue(false);
    const waits = await cluster.drive(Promise.all(cluster.members.map(longestWait)));
    expect(Math.max(...waits)).toBe(ROUND_MS.ofLeader + 2 * ROUND_MS.ofFollower);
  });

  it("last one round for all callers of a busy member, even if one has begun during the round of another", async () => {
    jest.spyOn(Speculation.prototype, "isWorthwhile", "get").mockReturnValue(false);
    const { clock, members } = cluster;
    const follower = defined(members.find(({ metrics }) => metrics.value.role === "follower"));
    const late = pause(1, clock).then(() => longestWait(follower));
    expect(await cluster.drive(Promise.all([longestWait(follower), late]))).toEqual([
      ROUND_MS.ofFollower,
      ROUND_MS.ofFollower,
    ]);
  });
});
