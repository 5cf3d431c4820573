import { placeholder, withLabel, type WorkLabel } from "../../../lib/base/busy-notice.js";
import { ProposalIndeterminateError } from "../../../lib/index.js";
import type { WorkItem } from "../../../lib/sqlite/writing/work-queue.js";
import { SlowWork } from "../../../lib/sqlite/writing/slow-work.js";
import { Trial, type Tried } from "../../../lib/sqlite/writing/trial/trial.js";
import { WriterLine } from "../../../lib/sqlite/writing/writer-line.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { NOTES, PROGRAM } from "../databases.js";

describe("a migration beside two members that write", () => {
  afterEach(() => jest.restoreAllMocks());

  it("is tried once", async () => {
    await using test = await openTestDatabases(PROGRAM);
    await Promise.all(test.members.map((db) => db.run("add", "first")));
    test.network.setFaults({ delayMs: [10, 10] });
    const trials = jest.spyOn(Trial.prototype, "migrate");
    const write = async (id: string): Promise<void> => {
      while (test.member(id).state.value.version < 2) await test.member(id).run("add", id);
    };
    await Promise.all([write("b"), write("c"), test.restart("a", { migrations: [NOTES, "ALTER TABLE notes ADD n"] })]);
    expect(trials).toHaveBeenCalledTimes(1);
  });
});

describe("a timer", () => {
  afterEach(() => jest.restoreAllMocks());

  it("counts as slow or fast under the name of its transaction", async () => {
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations: [NOTES],
      transactions: { ...PROGRAM.transactions, plan: ({ at, now }) => at("soon", now + 100, ["add", "text"]) },
    });
    await test.member("a").run("plan");
    const runs = jest.spyOn(SlowWork.prototype, "run");
    await test.advance(1_000);
    expect(runs.mock.calls.map(([{ name }]) => name)).toEqual(["add"]);
  });
});

describe("slow work", () => {
  const call = (sequence: number) =>
    ({ name: "purge", envelope: { type: "command", session: 7, sequence } }) as WorkItem;
  const noticeOf = (label: WorkLabel) => ({ member: "a", busyWith: withLabel(placeholder(), label) });
  let now: number;
  let line: WriterLine;
  let work: SlowWork;
  const TRIED = { entry: {} } as Tried;
  const run = (item: WorkItem, ms = 0) => work.run(item, "head", () => ((now += ms), TRIED));

  beforeEach(() => {
    const clock = { now: () => now };
    now = 0;
    line = new WriterLine("b", clock);
    work = new SlowWork("b", line, { prepare: jest.fn(), setWork: jest.fn() }, clock);
  });

  it("makes the others wait during a migration, until 2 s after its last notice", () => {
    work.note({ member: "a", reservedMs: 2_000 }, false);
    expect(line.waitsUntil()).toBe(2_000);
    now = 1_500;
    work.note(noticeOf([0, 0]), true);
    expect(line.waitsUntil()).toBe(3_500);
    now = 3_500;
    expect(line.waitsUntil()).toBeNull();
  });

  it("keeps its reservation while a transaction is slower than expected", () => {
    work.note({ member: "a", reservedMs: 3_000 }, false);
    now = 2_500;
    work.note(noticeOf([7, 2]), true);
    expect(line.waitsUntil()).toBe(4_500);
  });

  it("makes nobody wait after a stale reservation, or once its member has left the line", () => {
    work.note({ member: "a", reservedMs: 2_000 }, true);
    expect(line.waitsUntil()).toBeNull();
    work.note({ member: "a", reservedMs: 2_000 }, false);
    line.note(["a", 50, "never"], true);
    expect(line.waitsUntil()).toBeNull();
  });

  it("gets a reservation until its transaction has been fast many times", () => {
    run(call(1), 4_000);
    expect([work.needsReservation(call(2)), work.reservationFor(call(2)).reservedMs]).toEqual([true, 10_000]);
    for (let i = 0; i < 79; i += 1) run(call(2), 1);
    expect(work.needsReservation(call(3))).toBe(true);
    run(call(2), 1);
    expect(work.needsReservation(call(3))).toBe(false);
  });

  it("explains the timeouts of other members while its notices come", () => {
    work.note(noticeOf([7, 2]), true);
    expect(work.diagnose()).toMatch("a is running a slow transaction");
    now += 2_000;
    expect(work.diagnose()).toBeNull();
  });

  it("is not begun again by another member while its notices come, and holds up no other call", () => {
    run(call(1), 4_000);
    work.note(noticeOf([7, 2]), true);
    expect([work.needsReservation(call(2)), line.waitsUntil()]).toEqual([false, null]);
    expect(() => run(call(2))).toThrow(ProposalIndeterminateError);
    expect(run(call(3))).toBe(TRIED);
    now += 2_000;
    expect(run(call(2))).toBe(TRIED);
  });
});
