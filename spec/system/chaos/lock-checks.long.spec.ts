import { LockLedger } from "./lock-checks.js";

describe("the ledger of locks", () => {
  type Seen = readonly [client: string, token: number, times: readonly number[], lock?: string];

  function problemsOf(...all: Seen[]): string[] {
    const ledger = new LockLedger();
    for (const [client, token, times, lock = "a"] of all)
      for (const at of times) ledger.noteSighting({ client, lock, token, before: at, after: at });
    return ledger.problems();
  }

  it("accepts holders that follow each other, and holders of different locks at the same time", () => {
    expect(problemsOf(["r2", 7, [30, 21]], ["r1", 3, [10, 20]], ["r1", 9, [31]], ["r3", 5, [0, 40], "b"])).toEqual([]);
  });

  it("finds an overlap", () => {
    expect(problemsOf(["r1", 3, [10, 25]], ["r2", 7, [20, 30]])).toEqual([
      "r1 (token 3) still held the lock a 5 ms after r2 (token 7) had got it",
    ]);
  });

  it("finds a holder that wakes up after other holders have come and gone", () => {
    expect(problemsOf(["r1", 3, [10, 90]], ["r2", 7, [20, 30]], ["r3", 8, [40, 50]])).toEqual([
      "r1 (token 3) still held the lock a 70 ms after r2 (token 7) had got it",
    ]);
  });

  it("finds a falling token, and a token that is given twice", () => {
    expect(problemsOf(["r1", 7, [10, 20]], ["r2", 3, [30]])).toEqual([
      "the token of the lock a fell from 7 (r1) to 3 (r2)",
    ]);
    expect(problemsOf(["r1", 7, [10]], ["r2", 7, [30]])).toEqual(["r1 and r2 both had token 7 of the lock a"]);
  });

  it("does not blame a holder that was paused between reading `held` and reading the clock", () => {
    const ledger = new LockLedger();
    ledger.noteSighting({ client: "r1", lock: "a", token: 3, before: 10, after: 90 });
    ledger.noteSighting({ client: "r2", lock: "a", token: 7, before: 20, after: 20 });
    expect(ledger.problems()).toEqual([]);
  });

  it("finds an action that took effect under a lock that had passed on", () => {
    const ledger = new LockLedger();
    ledger.noteTicket("a", 7, 2);
    ledger.noteTicket("a", 3, 1);
    ledger.noteTicket("b", 1, 3);
    expect(ledger.problems()).toEqual([]);
    ledger.noteTicket("a", 3, 4);
    expect(ledger.problems()).toEqual(["ticket 4 was drawn under the lock a with token 3, after token 7"]);
  });
});
