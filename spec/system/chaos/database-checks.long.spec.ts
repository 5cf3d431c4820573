import { drawsIn, type Piped, pipeProblems, rowProblems, type TicketRow } from "./database-checks.js";
import { TicketLedger } from "./store-checks.js";

const row = (ticket: number, code: string): TicketRow => ({ ticket, own: ticket, drawer: "x", code });
const [A, B, C, UNCOMMITTED] = [row(1, "A"), row(2, "B"), row(3, "C"), row(2, "U")];

describe("the rows of the database", () => {
  const problems = (tables: Record<string, TicketRow[]>, returned: TicketRow[]): string[] => [
    ...rowProblems(new Map(Object.entries(tables)), returned),
  ];

  it("may have a row that no call has returned", () => {
    expect(problems({ n1: [A, B], n2: [A, B] }, [A, A])).toEqual([]);
  });

  it.each([
    ["a lost row", { n1: [A] }, [A, B], /returned .*"B".* n1 has nothing/],
    ["an answer from uncommitted rows", { n1: [A, B] }, [UNCOMMITTED], /returned .*"U".* n1 has .*"B"/],
    ["two writes on the same rows", { n1: [A, B, UNCOMMITTED] }, [], /row 3 of node n1/],
    ["members with different rows", { n1: [A, B], n2: [A, UNCOMMITTED] }, [A], /n2 has .*"U".* n1 has .*"B"/],
    ["a member with fewer rows", { n1: [A, B], n2: [A] }, [A], /n2 has nothing/],
  ])("show %s", (_, tables, returned, text) => {
    expect(problems(tables, returned)).toEqual([expect.stringMatching(text)]);
  });

  it("show a transaction that has committed twice", () => {
    const ledger = new TicketLedger();
    ledger.noteDrawn("x", A);
    expect(ledger.problems(new Map([["n1", drawsIn([A, B])]]))).toEqual(["x got 1 tickets, but node n1 has counted 2"]);
  });
});

describe("the deliveries of the pipe", () => {
  const gap = (reason: string): Piped => ({ id: reason, origin: "snapshot", reason });
  const piped = (value: TicketRow, id = `${value.ticket}:1`): Piped => ({ id, origin: "dispatch", value });
  const [start, a, b] = [gap("start"), piped(A), piped(B)];

  it("may have repeats and a migration", () => {
    expect([...pipeProblems([start, { id: "0:1", origin: "migration" }, a, start, a, b, a], [A, B])]).toEqual([]);
  });

  it.each([
    ["a skipped value", [start, b], /"B".* in place of .*"A"/],
    ["a missing end", [start, a], /nothing in place of .*"B"/],
    ["a wrong order", [start, b, a, b], /"B".* in place of .*"A"/],
    ["a gap", [start, a, gap("overflow"), b], /overflow/],
    ["an uncommitted value", [start, a, piped(UNCOMMITTED)], /"U".* in place of .*"B"/],
    ["a value beyond the last row", [start, a, b, piped(C)], /"C".* in place of nothing/],
    ["a repeat with another id", [start, a, piped(A, "9:1"), b], /"9:1"/],
    ["a repeat with another value", [start, a, b, piped(UNCOMMITTED)], /repeated .*"B".* as .*"U"/],
  ])("show %s", (_, deliveries, text) => {
    expect([...pipeProblems(deliveries, [A, B])]).toEqual([expect.stringMatching(text)]);
  });
});
