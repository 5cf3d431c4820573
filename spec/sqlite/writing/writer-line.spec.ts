import { pause } from "../../../lib/base/waits.js";
import { Speculation } from "../../../lib/sqlite/writing/speculation.js";
import { defined } from "../../support/defined.js";
import { describeWithSqlite, scratchDirectories } from "../support.js";
import { PROGRAM } from "../databases.js";
import { VirtualDatabases } from "../virtual-databases.js";

/** Each message takes 1 ms, and nothing else takes any time. */
const ROUND_MS = { ofLeader: 2, ofFollower: 4 };

describeWithSqlite("the waits of openDatabase", () => {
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
  });
  afterEach(async () => {
    await cluster.stop();
    jest.restoreAllMocks();
  });

  it("last one round, although all members write", async () => {
    const waits = await cluster.drive(Promise.all(cluster.members.map(longestWait)));
    expect(Math.max(...waits)).toBe(ROUND_MS.ofFollower);
  });

  it("last one round for each busy member that writes, whatever commitNoticeDelayMs is", async () => {
    jest.spyOn(Speculation.prototype, "isWorthwhile", "get").mockReturnValue(false);
    const waits = await cluster.drive(Promise.all(cluster.members.map(longestWait)));
    expect(Math.max(...waits)).toBe(ROUND_MS.ofLeader + 2 * ROUND_MS.ofFollower);
  });

  it("last one round for all callers of a busy member, even if one has begun during the round of another", async () => {
    jest.spyOn(Speculation.prototype, "isWorthwhile", "get").mockReturnValue(false);
    const { clock, members } = cluster;
    await cluster.drive(Promise.all(members.map((db) => db.run("add", "first"))).then(() => pause(500, clock)));
    const follower = defined(members.find(({ metrics }) => metrics.value.role === "follower"));
    const late = pause(1, clock).then(() => longestWait(follower));
    expect(await cluster.drive(Promise.all([longestWait(follower), late]))).toEqual([
      ROUND_MS.ofFollower,
      ROUND_MS.ofFollower,
    ]);
  });
});
