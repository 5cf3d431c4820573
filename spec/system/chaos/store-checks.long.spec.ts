import { jobProblems, type JobRecord, NO_TICKETS, TicketLedger, ticketsAfter, timerProblems } from "./store-checks.js";

describe("the ledger of tickets", () => {
  const problems = (ledger: TicketLedger, draws: Record<string, number>): string[] =>
    ledger.problems(new Map([["n1", { draws }]]));

  it("allows one more draw than was answered only after an unknown outcome", () => {
    const ledger = new TicketLedger();
    ledger.noteDrawn("x", { ticket: 1, own: 1 });
    expect(problems(ledger, { x: 1 })).toEqual([]);
    expect(problems(ledger, {})).toEqual(["x got 1 tickets, but node n1 has counted 0"]);
    expect(problems(ledger, { x: 2, refused: 1 })).toHaveLength(2);
    ledger.noteUnknown("x");
    expect([1, 2, 3].map((x) => problems(ledger, { x }).length)).toEqual([0, 0, 1]);
  });

  it("finds a result that is given twice, and an action that is applied twice", () => {
    const ledger = new TicketLedger();
    ledger.noteDrawn("x", { ticket: 1, own: 1 });
    ledger.noteDrawn("y", { ticket: 1, own: 1 });
    ledger.noteDrawn("x", { ticket: 4, own: 3 });
    expect(problems(ledger, { x: 3, y: 1 })).toEqual([
      "ticket 1 was handed out twice",
      "draw 2 of x was counted as draw 3",
    ]);
  });
});

test("the state of the tickets shows a timer that is lost, doubled or early", () => {
  const problems = (...actions: [action: string | number, now: number][]): string[] => {
    const contextAt = (now: number) => ({ now, random: () => 0.5, at: () => undefined }) as never;
    const state = actions.reduce((before, [action, now]) => ticketsAfter(before, action, contextAt(now)), NO_TICKETS);
    return timerProblems(new Map([["n1", state]]));
  };
  expect(problems(["x", 0], [1, 2_500])).toEqual([]);
  expect(problems(["x", 0])).toEqual(["on node n1, the timer of ticket 1 is lost"]);
  expect(problems(["x", 0], [1, 2_500], [1, 2_500])).toEqual(["on node n1, the timer of ticket 1 fired twice"]);
  expect(problems(["x", 0], [1, 2_499])).toEqual(["on node n1, the timer of ticket 1 fired 1 ms early"]);
});

describe("the records of jobs", () => {
  const job = (node: string, token: number) => ({ type: "jobStarted", node, token });
  const write = (node: string, token: number) => ({ type: "jobWrote", node, token });
  const start = (slot: number, attempt: number) => ({ type: "slotStarted", node: "a", token: 1, slot, attempt });
  const finish = (slot: number) => ({ type: "slotFinished", node: "b", slot });
  /** The records arrive in reverse order. */
  const problems = (records: readonly object[]): string[] =>
    jobProblems(records.map((record, at) => ({ ...record, at }) as JobRecord).reverse());

  it("may have a second attempt at a slot, and a late write of a paused job", () => {
    const records = [job("a", 1), start(1, 1), start(1, 2), finish(1), start(2, 1), job("b", 2), write("a", 1)];
    expect(problems(records)).toEqual([]);
  });

  it.each([
    ["started work with the fencing token 1 after token 2", [job("b", 2), job("a", 1)]],
    ["both had the fencing token 2", [job("b", 2), job("a", 2)]],
    ["went on with the fencing token 1", [job("a", 1), job("b", 2), write("a", 1), write("a", 1), write("a", 1)]],
    ["which was finished", [start(1, 1), finish(1), start(1, 2)]],
    ["which was finished", [start(1, 1), start(2, 1), start(1, 2)]],
    ["started twice", [start(1, 1), start(1, 1)]],
  ])("show a problem: %s", (text, records) => {
    expect(problems(records)).toEqual([expect.stringContaining(text)]);
  });
});
