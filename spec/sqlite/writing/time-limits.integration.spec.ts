import { ProposalIndeterminateError, TimeoutError } from "../../../lib/index.js";
import { d1Of, type TransactionContext } from "../../../lib/open/sqlite/index.js";
import { StoreService } from "../../../lib/remote/member/service.js";
import { Rounds } from "../../../lib/sqlite/writing/rounds.js";
import { Trial } from "../../../lib/sqlite/writing/trial/trial.js";
import { TestClients } from "../../../lib/testing/test-clients.js";
import { defined } from "../../support/defined.js";
import { scratchDirectories } from "../support.js";
import { add, failureOf, NOTES, texts } from "../databases.js";
import { VirtualDatabases } from "../virtual-databases.js";

describe("a slow transaction", () => {
  const emptyDirectory = scratchDirectories();
  const transactions = {
    add,
    slow(context: TransactionContext, ms: number) {
      trials += 1;
      cluster.computedMs += ms;
      duringNextTrial.shift()?.();
      return add(context, "slow");
    },
    plan: ({ at, now }: TransactionContext) => at("timer", now + 100, ["slow", 20_000]),
    bequeath: ({ whenGone }: TransactionContext) => whenGone("will", ["slow", 20_000]),
  };
  const duringNextTrial: (() => unknown)[] = [];
  let cluster: VirtualDatabases<typeof transactions>;
  let leader: (typeof cluster.members)[number];
  let follower: typeof leader;
  let clients: TestClients;
  let trials: number;

  /** The members share their clock, so no election may follow from its leaps. */
  const open = async () => {
    const options = { electionTimeoutMinMs: 60_000, electionTimeoutMaxMs: 90_000, heartbeatIntervalMs: 200 };
    await (cluster = new VirtualDatabases()).open(emptyDirectory, { migrations: [NOTES], transactions }, options);
    while (cluster.members.some(({ state }) => state.value.version === 0)) await cluster.advance(1_000);
  };
  const outcomeOf = (call: Promise<unknown>) => cluster.drive(failureOf(call));
  const connect = () => cluster.drive(clients.connect({ members: [follower.node.id] }));
  const expectEverywhere = async (rows: string[]) => {
    await cluster.advance(500);
    expect(await cluster.drive(Promise.all(cluster.members.map((db) => db.read(texts))))).toEqual([rows, rows, rows]);
  };
  /** Returns a function that says how many requests to the leader were lost. */
  const loseProposals = (forMs: number) => {
    const until = cluster.clock.now() + forMs;
    let lost = 0;
    cluster.network.intercept((_from, _to, { type }) =>
      type === "forwardRequest" && cluster.clock.now() < until ? ((lost += 1), "drop") : "deliver",
    );
    return () => lost;
  };
  const slowDown = (method: "batch" | "migrate", ms: number) => {
    const original = Reflect.get(Trial.prototype, method) as (...args: unknown[]) => never;
    return jest.spyOn(Trial.prototype, method).mockImplementation(function (this: Trial, ...args: unknown[]) {
      cluster.computedMs += ms;
      return original.apply(this, args);
    });
  };

  beforeEach(async () => {
    trials = 0;
    await open();
    [leader, follower] = cluster.byRole;
    // The clock of a client doesn't leap. So it repeats its call after a trial, like the copies that a socket has kept.
    clients = new TestClients([follower.node.id], () => follower, cluster.clock);
    for (const db of [leader, follower]) await cluster.drive(d1Of(db).exec("DELETE FROM notes"));
  });
  afterEach(async () => {
    jest.restoreAllMocks();
    await cluster.drive(clients.stop());
    await cluster.stop();
  });

  describe("whose trial outlasts its caller's whole limit", () => {
    it("is rolled back, and its error says how to allow more time", async () => {
      const error = await outcomeOf(follower.dispatch(["slow", 3_000], { timeoutMs: 2_000 }));
      expect(error).toBeInstanceOf(TimeoutError);
      expect(String(error)).toMatch(/^TimeoutError.*within 2000 ms.*ran for 3000 ms.*rolled back.*timeoutMs/);
      await expectEverywhere([]);
      expect(trials).toBe(1);
    });

    it("is rolled back if it is plain SQL", async () => {
      slowDown("batch", 12_000);
      const error = await outcomeOf(d1Of(leader).exec("INSERT INTO notes (text) VALUES ('plain')"));
      expect(error).toBeInstanceOf(TimeoutError);
      expect(String(error)).toContain("requestTimeoutMs");
      await expectEverywhere([]);
    });

    it("leaves its key free, and fails no call beside it", async () => {
      const calls = [
        leader.dispatch(["add", "before"], { key: "before" }),
        leader.dispatch(["slow", 3_000], { key: "k", timeoutMs: 2_000 }),
        leader.dispatch(["add", "after"], { key: "after" }),
        leader.dispatch(["slow", 3_000], { key: "k" }),
      ];
      expect(await cluster.drive(Promise.allSettled(calls))).toMatchObject([
        { value: { value: 1 } },
        { reason: expect.any(TimeoutError) },
        { value: { value: 2 } },
        { value: { value: 3 } },
      ]);
      await expectEverywhere(["before", "after", "slow"]);
    });

    it("gives its reservation back at once", async () => {
      await cluster.drive(follower.run("slow", 3_000));
      expect(await outcomeOf(follower.dispatch(["slow", 1_500], { timeoutMs: 500 }))).toBeInstanceOf(TimeoutError);
      await cluster.drive(leader.dispatch(["add", "next"], { timeoutMs: 500 }));
      await expectEverywhere(["slow", "next"]);
    });

    it("is tried once, however often a client repeats it, and the client's later calls keep their order", async () => {
      const client = await connect();
      const answers = jest.spyOn(StoreService.prototype, "answer");
      const slow = client.dispatch(["slow", 6_000], { timeoutMs: 5_000 });
      const later = Promise.all(["one", "two"].map((text) => client.dispatch(["add", text])));
      const error = await outcomeOf(slow);
      await cluster.drive(later);
      expect(error).toBeInstanceOf(ProposalIndeterminateError);
      expect(String(error)).toContain("timeoutMs");
      expect(answers.mock.calls.map(([call]) => call)).toContainEqual(
        expect.objectContaining({ sequence: 1, isRepeat: true }),
      );
      await expectEverywhere(["one", "two"]);
      expect(trials).toBe(1);
    });
  });

  describe("takes effect after one trial", () => {
    const expectOnce = async () => {
      await expectEverywhere(["slow"]);
      expect(trials).toBe(1);
    };

    it.each([
      ["if it only outlasts its first attempt", 9_000, 10_000],
      ["if a slow machine needs a second for a call with a short limit", 1_000, 100],
    ])("%s", async (_name, ms, timeoutMs) => {
      await outcomeOf(follower.dispatch(["slow", ms], { timeoutMs }));
      await expectOnce();
    });

    it("if it has used up its time by waiting", async () => {
      await outcomeOf(Promise.all([leader.run("slow", 9_000), leader.run("slow", 2_000)]));
      await expectEverywhere(["slow", "slow"]);
      expect(trials).toBe(2);
    });

    it("if its attempt has little time left", async () => {
      const [, , withoutSession] = cluster.byRole;
      const lost = loseProposals(6_000);
      await outcomeOf(withoutSession.run("slow", 8_000));
      expect(lost()).toBeGreaterThan(1);
      await expectOnce();
    });

    it.each([60_000, Infinity])("if it outlasts each attempt of a client that allows %d ms", async (timeoutMs) => {
      await cluster.drive((await connect()).dispatch(["slow", 40_000], { timeoutMs }));
      await expectOnce();
    });

    it("if it is a timer", async () => {
      await cluster.drive(leader.run("plan"));
      await expectOnce();
    });

    it("if it is a will", async () => {
      const client = await connect();
      await cluster.drive(client.dispatch(["bequeath"]).then(() => client.stop()));
      await expectOnce();
    });

    it("if it is a migration", async () => {
      await cluster.stop();
      const migrations = slowDown("migrate", 40_000);
      await open();
      await expectEverywhere([]);
      expect(migrations).toHaveBeenCalledTimes(1);
    });

    it("if its entry is lost, and the next call sees its rows", async () => {
      const lost = loseProposals(500);
      const add = Reflect.get(Rounds.prototype, "add");
      let next: Promise<unknown> | undefined;
      // The next call arrives right behind the second attempt, so that both wait for the same round.
      jest.spyOn(Rounds.prototype, "add").mockImplementation(function (this: Rounds, item) {
        const added = add.call(this, item);
        if (item.name === "slow" && trials > 0) next ??= follower.run("add", "next");
        return added;
      });
      const ids = [await cluster.drive(follower.run("slow", 3_000)), await cluster.drive(defined(next))];
      expect(lost()).toBeGreaterThan(0);
      expect({ ids, trials }).toEqual({ ids: [1, 2], trials: 1 });
      await expectEverywhere(["slow", "next"]);
    });
  });

  it("is tried again if its entry is lost, and another member has written since", async () => {
    loseProposals(500);
    duringNextTrial.push(() => cluster.clock.schedule(100, () => void leader.run("add", "between")));
    expect(await cluster.drive(follower.run("slow", 3_000))).toBe(2);
    await expectEverywhere(["between", "slow"]);
    expect(trials).toBe(2);
  });
});
