import { Entries } from "../../../../lib/core/entries.js";
import type { Entry } from "../../../../lib/core/entry.js";
import type { RaftEventBody } from "../../../../lib/core/events.js";
import type { Input, ProposalOutcome } from "../../../../lib/core/turn.js";
import { CommandBatch } from "../../../../lib/node/engine/calls/command-batch.js";
import { Proposal } from "../../../../lib/node/engine/calls/proposal.js";
import { ProposalTable } from "../../../../lib/node/engine/calls/proposals.js";
import { outcomeOf, type Outcome } from "../../../support/memory-cluster.js";

const PAYLOAD = new Uint8Array();

/** Consecutive entries from index `first` on, with the given terms. */
const entries = (first: number, ...terms: number[]): Entry[] =>
  terms.map((term, i) => ({ index: first + i, term, kind: "command", payload: PAYLOAD }));

type Proposed = Proposal & { readonly outcomes: Outcome<unknown>[] };

/** A proposal of `count` commands, with the outcome that each caller sees. */
function proposalOf(count = 1): Proposed {
  const batch = new CommandBatch({ proposals: count, bytes: 0 }, 100, null);
  const outcomes = Array.from({ length: count }, () =>
    outcomeOf(new Promise((resolve, reject) => batch.add(PAYLOAD, null, { resolve, reject }, undefined))),
  );
  return Object.assign(new Proposal(batch, batch.takePayloads(), 0, 100), { outcomes });
}

describe("ProposalTable", () => {
  let table: ProposalTable;
  let reported: RaftEventBody[];
  /** The inputs that the table has queued. */
  let queue: (Input | (() => Input))[];
  beforeEach(() => {
    reported = [];
    queue = [];
    const loop = {
      enqueue: (input: Input | (() => Input)) => void queue.push(input),
      report: (event: RaftEventBody) => void reported.push(event),
    };
    table = new ProposalTable({ core: { term: 9, commitIndex: 0, termAt: () => undefined }, loop });
  });

  const add = (count: number, commands = 1): Proposed[] =>
    Array.from({ length: count }, () => {
      const proposal = proposalOf(commands);
      table.add(proposal);
      return proposal;
    });
  /** Starts a turn. Returns the number of commands in each queued input. */
  const beginTurn = (): number[] =>
    queue.splice(0).map((queued) => {
      const input = typeof queued === "function" ? queued() : queued;
      return input.type === "propose" ? input.payloads.length : 0;
    });
  /** Adds a proposal whose commands the core appends from `firstIndex` on. */
  const appended = (count: number, firstIndex: number, term: number): Outcome<unknown>[] => {
    const proposals = add(1, count);
    beginTurn();
    expect(table.settle({ accepted: count, firstIndex, term, refusal: null })).toEqual([]);
    return proposals.flatMap(({ outcomes }) => outcomes);
  };
  const apply = (range: Entry[]): void =>
    table.applied({ entries: Entries.of(range), results: range.map(({ index }) => `r${index}`) }, 5);
  const settled = async (outcomes: readonly Outcome<unknown>[]): Promise<unknown[]> => {
    await Promise.resolve();
    await Promise.resolve();
    return outcomes.map(({ state, value, error }) =>
      state === "resolved" ? value : error instanceof Error ? error.name : state,
    );
  };

  test("proposals that arrive before a turn share one input, and a sealed group takes no more proposals", () => {
    add(2);
    table.sealGroup();
    add(3);
    expect(beginTurn()).toEqual([2, 3]);
    add(1);
    expect(beginTurn()).toEqual([1]);
  });

  test("a proposal that ended while it was queued is not passed to the core", async () => {
    const [first] = add(2);
    first?.reject(first.errorFor("aborted", "enough"));
    expect(beginTurn()).toEqual([1]);
    expect(table.count).toBe(1);
    await settled([]);
    expect(first?.outcomes[0]?.error).toBe("enough");
  });

  test("when a range of entries is applied, each proposal in the range gets the result at its index", async () => {
    const outcomes = appended(3, 5, 2);
    apply(entries(4, 1, 2, 2));
    expect(await settled(outcomes)).toEqual([
      { index: 5, term: 2, value: "r5" },
      { index: 6, term: 2, value: "r6" },
      "pending",
    ]);
    apply(entries(7, 2));
    expect((await settled(outcomes))[2]).toEqual({ index: 7, term: 2, value: "r7" });
    expect(table.count).toBe(0);
    expect(reported).toEqual([
      { type: "ProposalsCommitted", term: 9, count: 2, commitMs: 5 },
      { type: "ProposalsCommitted", term: 9, count: 1, commitMs: 5 },
    ]);
  });

  test("S28 a proposal is rejected if an entry of another term took its place, and succeeds if its own entry came back", async () => {
    const outcomes = appended(2, 5, 2);
    const later = appended(1, 6, 4); // this node was elected again, and its log was truncated after index 5
    apply(entries(5, 2, 4));
    expect(await settled([...outcomes, ...later])).toEqual([
      { index: 5, term: 2, value: "r5" },
      "ProposalRejectedError",
      { index: 6, term: 4, value: "r6" },
    ]);
    expect(reported).toMatchObject([
      { type: "ProposalsCommitted", count: 2 },
      { type: "ProposalsDropped", count: 1, reason: "superseded" },
    ]);
  });

  test("a proposal whose entry was skipped by a snapshot from the leader is indeterminate", async () => {
    const outcomes = appended(2, 5, 2);
    apply(entries(9, 3));
    expect(await settled(outcomes)).toEqual(["ProposalIndeterminateError", "ProposalIndeterminateError"]);
    expect(reported).toMatchObject([{ type: "ProposalsDropped", count: 2, reason: "indeterminate" }]);
  });

  test("proposals that the core refuses leave the table", () => {
    const proposals = add(3);
    beginTurn();
    const outcome: ProposalOutcome = { accepted: 1, firstIndex: 5, term: 2, refusal: "overloaded" };
    expect(table.settle(outcome)).toEqual(proposals.slice(1));
    expect(table.count).toBe(1);
  });

  test("if the log has room for only some commands of a proposal, only the others are refused", async () => {
    const outcomes = add(2, 3).flatMap((proposal) => proposal.outcomes);
    beginTurn();
    const refused = table.settle({ accepted: 4, firstIndex: 5, term: 2, refusal: "overloaded" });
    for (const proposal of refused) proposal.reject(new RangeError());
    apply(entries(5, 2, 2, 2, 2, 2, 2));
    const values = [5, 6, 7, 8].map((index) => ({ index, term: 2, value: `r${index}` }));
    expect(await settled(outcomes)).toEqual([...values, "RangeError", "RangeError"]);
    expect(table.count).toBe(0);
  });

  test("a proposal that is aborted in the midst of a turn does not shift the results of the next one", async () => {
    const [first, second] = add(2, 2);
    beginTurn();
    first?.reject(new RangeError());
    table.settle({ accepted: 4, firstIndex: 5, term: 2, refusal: null });
    apply(entries(5, 2, 2, 2, 2));
    expect(await settled(second?.outcomes ?? [])).toMatchObject([{ value: "r7" }, { value: "r8" }]);
  });

  test("the commands of a proposal that is split for forwarding each get their own result", async () => {
    const proposal = proposalOf(3);
    const singles = [proposal, ...proposal.splitAll()];
    singles.forEach((single, at) => table.expect(single, [9, 5, 7][at] ?? 0, 2));
    apply(entries(5, 2, 2, 2, 2, 2));
    expect(await settled(proposal.outcomes)).toMatchObject([{ value: "r9" }, { value: "r5" }, { value: "r7" }]);
  });

  test("runs name this node's own commands by their batch, and carry the bytes of all others", () => {
    appended(3, 5, 2);
    appended(2, 7, 4); // a later leadership has replaced entry 7
    const noop: Entry = { index: 10, term: 4, kind: "noop", payload: PAYLOAD };
    expect(table.runsOf(Entries.of([...entries(6, 2, 4, 4, 4), noop, ...entries(11, 4, 4, 5)]))).toMatchObject([
      { index: 6, term: 2, position: 1, count: 1 },
      { index: 7, term: 4, position: 0, count: 2 },
      { index: 9, term: 4, kind: "command", count: 1 },
      { index: 11, term: 4, kind: "command", count: 2 },
      { index: 13, term: 5, kind: "command", count: 1 },
    ]);
  });

  test("a run never takes another term's command, or that of a proposal which has ended, for one of its own", () => {
    appended(1, 5, 2);
    appended(1, 6, 3);
    [...table.values()][1]?.reject(new Error("timed out"));
    expect(table.runsOf(Entries.of(entries(5, 3, 3)))).toMatchObject([
      { index: 5, term: 3, kind: "command", count: 2 },
    ]);
  });

  test("queued and appended proposals both count", () => {
    appended(6, 5, 2);
    add(4);
    expect(table.count).toBe(5);
  });

  test("a proposal is rejected once an earlier entry of a higher term is applied", async () => {
    const outcomes = appended(1, 50, 2);
    apply(entries(5, 2));
    expect(await settled(outcomes)).toEqual(["pending"]);
    apply(entries(6, 3));
    expect(await settled(outcomes)).toEqual(["ProposalRejectedError"]);
  });

  test("forwarded proposals get their results even if the leader's replies arrive in another order", async () => {
    const outcomes = [7, 5].flatMap((index) => {
      const proposal = proposalOf();
      table.expect(proposal, index, 2);
      return proposal.outcomes;
    });
    apply(entries(5, 2));
    apply(entries(6, 2, 2));
    expect(await settled(outcomes)).toMatchObject([{ value: "r7" }, { value: "r5" }]);
  });

  test("proposals no longer count once they have ended, even if their entries are never applied", async () => {
    const proposals = add(10);
    beginTurn();
    table.settle({ accepted: 10, firstIndex: 5, term: 2, refusal: null });
    for (const proposal of proposals) proposal.reject(proposal.errorFor("timeout"));
    table.forgetDone();
    expect(table.count).toBe(0);
    expect(await settled(proposals.flatMap(({ outcomes }) => outcomes))).toEqual(
      Array(10).fill("ProposalIndeterminateError"),
    );
  });

  test("a proposal that ended early is not reported again when its entry is applied", async () => {
    const proposals = add(2);
    beginTurn();
    table.settle({ accepted: 2, firstIndex: 5, term: 2, refusal: null });
    const outcomes = proposals.flatMap(({ outcomes }) => outcomes);
    proposals[0]?.reject(proposals[0].errorFor("aborted"));
    apply(entries(5, 2, 2));
    expect(await settled(outcomes)).toEqual(["ProposalIndeterminateError", { index: 6, term: 2, value: "r6" }]);
    expect(reported).toMatchObject([{ type: "ProposalsCommitted", count: 1 }]);
  });

  test.each([
    ["timeout", "TimeoutError"],
    ["stopped", "StoppedError"],
    ["fatalError", "StoppedError"],
  ] as const)(
    "if proposals end with the reason %s, a queued proposal had no effect, and an appended one is indeterminate",
    async (reason, name) => {
      const cause = new Error("cause");
      const proposals = [...add(1)];
      beginTurn();
      table.settle({ accepted: 1, firstIndex: 5, term: 2, refusal: null });
      proposals.push(...add(1));
      const outcomes = proposals.flatMap(({ outcomes }) => outcomes);
      for (const proposal of table.values()) proposal.reject(proposal.errorFor(reason, cause));
      expect(await settled(outcomes)).toEqual(["ProposalIndeterminateError", name]);
      expect(outcomes[0]?.error).toMatchObject({ reason, cause });
    },
  );
});
