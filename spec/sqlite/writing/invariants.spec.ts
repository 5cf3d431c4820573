import { lastValueFrom } from "rxjs";
import { InvariantError } from "../../../lib/core/invariant.js";
import { ActionRefusedError, FatalError, StoppedError } from "../../../lib/index.js";
import { OpenTransaction } from "../../../lib/sqlite/applying/open-transaction.js";
import { Trial } from "../../../lib/sqlite/writing/trial/trial.js";
import { WorkQueue } from "../../../lib/sqlite/writing/work-queue.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { long } from "../../support/long.js";
import { clusters } from "../members.js";
import { scratchDirectories } from "../support.js";
import { failureOf, PROGRAM, texts } from "../databases.js";
import { VirtualDatabases } from "../virtual-databases.js";

const transactions = {
  ...PROGRAM.transactions,
  imitate(): never {
    throw new InvariantError("of the application");
  },
};

function expectBroken(fault: unknown, operation: string, message: string): void {
  expect(fault).toBeInstanceOf(FatalError);
  expect(fault).toMatchObject({ operation, cause: { name: "InvariantError" } });
  expect((fault as FatalError).message).toContain(message);
}

afterEach(() => jest.restoreAllMocks());

describe("a broken invariant of openDatabase", () => {
  const emptyDirectory = scratchDirectories();
  let cluster: VirtualDatabases<typeof transactions>;
  let leader: (typeof cluster.members)[number];
  let follower: typeof leader;
  const faultOf = ({ metrics }: typeof leader): Promise<unknown> => failureOf(lastValueFrom(metrics));

  beforeEach(async () => {
    cluster = new VirtualDatabases();
    await cluster.open(emptyDirectory, { ...PROGRAM, transactions });
    await cluster.drive(Promise.all(cluster.members.map((db) => db.read(texts))));
    [leader, follower] = cluster.byRole;
    await cluster.drive(follower.run("add", "first"));
    await cluster.advance(100); // all members have applied the entry, and none has committed its rows
  });
  afterEach(() => cluster.stop());

  it("stops only the member whose trial has lost its transaction, and leaves the call's key to another", async () => {
    jest.spyOn(Trial.prototype, "takesMore", "get").mockReturnValueOnce(true);
    const fault = faultOf(follower);
    const calls = [
      follower.run("execute", "INSERT OR ROLLBACK INTO notes (id) VALUES (1)"),
      follower.dispatch(["add", "second"], { key: "key" }),
    ];
    for (const error of await cluster.drive(Promise.all(calls.map(failureOf))))
      expect(error).toBeInstanceOf(StoppedError);
    expectBroken(await cluster.drive(fault), "transaction", "a trial has lost its transaction");
    await cluster.drive(leader.dispatch(["add", "second"], { key: "key" }));
    expect(await cluster.drive(leader.read(texts))).toEqual(["first", "second"]);
  });

  it("keeps a round that has taken a call twice out of the log", async () => {
    jest.spyOn(WorkQueue.prototype, "take").mockReturnValueOnce();
    const fault = faultOf(follower);
    expect(await cluster.drive(failureOf(follower.run("add", "second")))).toBeInstanceOf(StoppedError);
    expectBroken(await cluster.drive(fault), "transaction", "has run after item");
    expect(await cluster.drive(leader.read(texts))).toEqual(["first"]);
  });

  it("stops a member that applies an entry twice", async () => {
    const { apply } = SqliteMachine.prototype;
    jest.spyOn(SqliteMachine.prototype, "apply").mockImplementationOnce(function (this: SqliteMachine, ...args) {
      apply.call(this, ...args);
      return apply.call(this, ...args);
    });
    const fault = Promise.race(cluster.members.map(faultOf));
    await cluster.drive(failureOf(leader.run("add", "second")));
    expectBroken(await cluster.drive(fault), "apply", "would be applied after entry");
  });

  it("is not taken for a fault of the disk in a commit that nobody waits for", async () => {
    jest.spyOn(OpenTransaction.prototype, "commit").mockImplementationOnce(function (this: OpenTransaction) {
      this.beginTrial();
      this.commit();
    });
    const fault = await cluster.drive(Promise.race(cluster.members.map(faultOf)));
    expectBroken(fault, "transaction", "the writes of a trial would be committed");
  });

  it("can't be imitated by a transaction", async () => {
    expect(await cluster.drive(failureOf(follower.run("imitate")))).toBeInstanceOf(ActionRefusedError);
    expect(await cluster.drive(follower.run("add", "second"))).toBe(2);
  });
});

long(describe)("a broken invariant in the application's thread", () => {
  const cluster = clusters();

  it("stops the node's own thread too, and the member starts again with its rows", async () => {
    const members = await cluster("a");
    const db = await members.open("a", PROGRAM, { isolate: true });
    await db.run("add", "first");
    const fault = failureOf(lastValueFrom(db.metrics));
    jest.spyOn(Trial.prototype, "isOpen", "get").mockReturnValueOnce(false);
    await expect(db.run("add", "second")).rejects.toThrow(StoppedError);
    expectBroken(await fault, "transaction", "a trial has lost its transaction");
    expect(await (await members.open("a", PROGRAM)).read(texts)).toEqual(["first"]);
  });
});
