import type { HttpReply } from "../../../lib/cli/http-client.js";
import type { RaftEvent } from "../../../lib/core/events.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { Ledger, Registers } from "./checks.js";
import { answerOf, resultOf } from "./clients.js";
import { LeadershipWatch } from "./events.js";
import { Histogram } from "./report.js";

function reply(status: number, code = "", etag?: string): HttpReply {
  const body = code === "" ? "value" : JSON.stringify({ error: { code, message: "x" } });
  return { status, headers: etag === undefined ? {} : { etag }, body: Buffer.from(body) };
}

describe("the outcome for the client", () => {
  it.each([
    [200, "", "answered"],
    [201, "", "answered"],
    [204, "", "answered"],
    [404, "not_found", "answered"],
    [412, "precondition_failed", "answered"],
    [503, "rejected", "refused"],
    [503, "no_leader", "refused"],
    [503, "overloaded", "refused"],
    [503, "not_running", "refused"],
    [504, "timeout", "refused"],
    [504, "indeterminate", "unknown"],
    [500, "internal", "unknown"],
    [408, "slow_client", "unknown"],
  ])("of status %i with code %s is %s", (status, code, type) => {
    expect(answerOf(reply(status, code)).type).toBe(type);
  });

  it("is recorded with the revision and the previous state of the key", () => {
    expect(resultOf("get", reply(200, "", '"7"'))).toEqual({ type: "entry", entry: { value: "value", revision: 7 } });
    expect(resultOf("get", reply(404, "not_found"))).toEqual({ type: "entry", entry: null });
    expect(resultOf("put", reply(201, "", '"8"'))).toEqual({ type: "stored", revision: 8, created: true });
    expect(resultOf("cas", reply(412, "precondition_failed", '"9"'))).toEqual({ type: "conflict", revision: 9 });
    expect(resultOf("cas", reply(412, "precondition_failed"))).toEqual({ type: "conflict", revision: null });
    expect(resultOf("delete", reply(204))).toEqual({ type: "deleted", existed: true });
    expect(resultOf("delete", reply(404, "not_found"))).toEqual({ type: "deleted", existed: false });
  });
});

describe("the ledger", () => {
  function ledgerOf(fate: Parameters<Ledger["note"]>[1]): { readonly ledger: Ledger; readonly key: string } {
    const ledger = new Ledger();
    const key = ledger.next();
    ledger.note(key, fate);
    return { ledger, key };
  }

  it("reports an acknowledged entry that is missing", () => {
    const { ledger, key } = ledgerOf("acknowledged");
    expect(ledger.problems("a", new Map([[key, ledger.valueOf(key)]]))).toEqual([]);
    expect(ledger.problems("a", new Map())).toEqual([`${key} was acknowledged, but node a does not have it`]);
  });

  it("reports a refused entry that exists, but accepts an entry of unknown outcome in both cases", () => {
    const refused = ledgerOf("refused");
    expect(refused.ledger.problems("a", new Map([[refused.key, refused.ledger.valueOf(refused.key)]]))).toEqual([
      `${refused.key} was refused, but node a has it`,
    ]);
    const unknown = ledgerOf("unknown");
    expect(unknown.ledger.problems("a", new Map())).toEqual([]);
    expect(unknown.ledger.problems("a", new Map([[unknown.key, unknown.ledger.valueOf(unknown.key)]]))).toEqual([]);
  });

  it("reports a wrong value, an entry that was never written, and a write that was executed twice", () => {
    const { ledger, key } = ledgerOf("acknowledged");
    expect(
      ledger.problems(
        "a",
        new Map([
          [key, "x"],
          ["ledger/9", "y"],
        ]),
      ),
    ).toEqual([expect.stringContaining('node a has "x"'), "ledger/9 was never written, but node a has it"]);
    expect(ledgerOf("found").ledger.doubles).toHaveLength(1);
  });
});

describe("the registers", () => {
  it("replace a key after too many calls, or too many of unknown outcome", () => {
    const registers = new Registers(1);
    const dice = new Dice(1, "spec");
    for (let calls = 0; calls < 300; calls += 1) registers.pick(dice);
    expect(registers.keys).toHaveLength(1);
    const second = registers.pick(dice);
    expect(registers.keys).toEqual(["register/000000", second.key]);
    second.unknown = 8;
    expect(registers.pick(dice).key).toBe("register/000002");
  });
});

describe("the check of leadership events", () => {
  function problemsOf(
    ...events: readonly (readonly [
      nodeId: string,
      term: number,
      type: "LeadershipAcquired" | "LeadershipLost" | "NodeStopped",
    ])[]
  ): readonly string[] {
    const watch = new LeadershipWatch();
    for (const [i, [nodeId, term, type]] of events.entries())
      watch.accept({ nodeId, runId: "r", seq: i + 1, term, type } as RaftEvent);
    return watch.problems;
  }

  it("accepts leaders that follow each other", () => {
    expect(
      problemsOf(
        ["a", 1, "LeadershipAcquired"],
        ["a", 1, "LeadershipLost"],
        ["b", 2, "LeadershipAcquired"],
        ["b", 2, "LeadershipLost"],
        ["b", 2, "NodeStopped"],
      ),
    ).toEqual([]);
  });

  it("reports two leaders of one term", () => {
    expect(problemsOf(["a", 1, "LeadershipAcquired"], ["b", 1, "LeadershipAcquired"])).toEqual([
      "node b, run r, event 2: leads term 1, but a r led it already",
    ]);
  });

  it("reports leadership that was lost but not acquired, acquired twice, or not lost before the node stopped", () => {
    expect(problemsOf(["a", 1, "LeadershipLost"])).toHaveLength(1);
    expect(problemsOf(["a", 1, "LeadershipAcquired"], ["a", 2, "LeadershipAcquired"])).toHaveLength(1);
    expect(problemsOf(["a", 1, "LeadershipAcquired"], ["a", 1, "NodeStopped"])).toHaveLength(1);
  });
});

describe("a histogram", () => {
  it("counts by bucket, and has the median and the extremes", () => {
    const histogram = new Histogram();
    for (const ms of [100, 250, 251, 900, 20_000]) histogram.add(ms);
    expect(histogram.summary).toEqual({ count: 5, minMs: 100, medianMs: 251, p95Ms: 20_000, maxMs: 20_000 });
    expect(histogram.buckets.filter(({ count }) => count > 0)).toEqual([
      { label: "≤ 250 ms", count: 2 },
      { label: "≤ 500 ms", count: 1 },
      { label: "≤ 1 s", count: 1 },
      { label: "> 16 s", count: 1 },
    ]);
    expect(histogram.lines[0]).toMatch(/^ ≤ 250 ms {2}█{30} {2}2$/);
  });

  it("has no lines and no summary while it is empty", () => {
    expect([new Histogram().summary, new Histogram().lines]).toEqual([null, []]);
  });
});
