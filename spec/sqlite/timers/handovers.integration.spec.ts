import { RaftError, StorageError } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { Trial } from "../../../lib/sqlite/writing/trial/trial.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { SEED } from "../../support/seed.js";
import { add, NOTES, texts } from "../databases.js";

const numbers = (count: number) => Array.from({ length: count }, (_, number) => String(number));
const PROGRAM = {
  migrations: [NOTES],
  transactions: {
    add,
    plan({ at, now }: TransactionContext, count: number) {
      for (const text of numbers(count)) at(text, now - count + Number(text), ["add", text]);
    },
  },
};

describe("many due timers of openDatabase", () => {
  afterEach(() => jest.restoreAllMocks());

  it("fire in the order of their times while the leadership is handed on", async () => {
    const COUNT = 2_000;
    const dice = new Dice(SEED, "handovers");
    await using test = await openTestDatabases(PROGRAM);
    const fired = () => test.member("a").read(texts, { consistency: "stale" });
    await test.member("a").run("plan", COUNT);
    let handovers = 0;
    while ((await fired()).length < COUNT) {
      const { node } = await test.leader();
      await test.advance(dice.whole(0, 5));
      await node.transferLeadership(dice.pick(["a", "b", "c"].filter((id) => id !== node.id))).then(
        () => (handovers += 1),
        (error: unknown) => expect(error).toBeInstanceOf(RaftError),
      );
    }
    expect(await fired()).toEqual(numbers(COUNT));
    expect(handovers).toBeGreaterThan(1);
  });

  it("pass one whose transaction keeps failing for lack of memory", async () => {
    const { fire } = Trial.prototype as { fire: (this: Trial, name: string) => ReturnType<Trial["fire"]> };
    let failures = 0;
    jest.spyOn(Trial.prototype, "fire").mockImplementation(function (this: Trial, name) {
      if (name !== "0") return fire.call(this, name);
      failures += 1;
      throw new StorageError("transaction", "out of memory");
    });
    await using test = await openTestDatabases(PROGRAM);
    await test.member("a").run("plan", 3);
    await test.advance(2_000);
    expect(await test.member("a").read(texts)).toEqual(["1", "2"]);
    expect(failures).toBeGreaterThan(1);
  });

  it("all fire, in order, if a batch has more of them than maxPendingProposals", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, node: { maxPendingProposals: 3 } });
    await test.member("a").run("plan", 20);
    await test.advance(10_000);
    expect(await test.member("a").read(texts)).toEqual(numbers(20));
  });
});
