import { TIME_FORMAT } from "../../../../lib/base/formats.js";
import { InvariantViolation } from "../../../../lib/testing/invariants.js";
import { planOf } from "../../../../lib/testing/simulation/plan.js";
import { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { MACHINES } from "../machines.js";
import type { Ring } from "../stores/lists.js";
import { TimerInvariants } from "./timers.js";

const [SESSION, LAST_USE, ENDED] = [1, 2, 0];
const TIMER = { name: "will", when: "gone", repeats: 0 } as const;
const WILL: Ring = { ...TIMER, type: "ring", setBy: 7 };
const APPLIED = { type: "applied" } as never;

describe("the invariants of wills", () => {
  let cluster: SimulatedCluster;
  let timers: TimerInvariants;

  /** Applies an entry whose proposer has found the session silent since `activeIndex`. */
  function fire(index: number, activeIndex: number, rings: Ring[]): void {
    const command = { type: "fire", format: TIME_FORMAT, limit: 4, silent: [[SESSION, activeIndex]] };
    timers.reduced("n1", index, { now: 0, version: 0, rings });
    timers.applied(index, command as never, APPLIED, null);
  }

  function expectViolation(step: () => void, message: string): void {
    let error: unknown;
    try {
      step();
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toBeInstanceOf(InvariantViolation);
    expect(error).toHaveProperty("message", expect.stringContaining(message));
  }

  beforeEach(() => {
    cluster = new SimulatedCluster({ seed: 1, nodes: 1, plan: planOf(1), machine: MACHINES.store }); // it never starts
    timers = new TimerInvariants(cluster, null, true);
    const action = { id: WILL.setBy, command: { timer: TIMER } };
    timers.applied(LAST_USE, { type: "command", session: SESSION } as never, APPLIED, action);
  });

  describe("after a long silence", () => {
    beforeEach(() => cluster.clock.advance(10_000));

    it("leave the wills to a later entry if their session has ended since the proposal", () => {
      timers.sessionEnded(SESSION, 3);
      fire(4, LAST_USE, []);
      expect(timers.has("will", "will")).toBe(true);
      fire(5, ENDED, [WILL]);
      expect(timers.someName).toBeNull();
    });

    it("catch a will that the later entry leaves out too", () => {
      timers.sessionEnded(SESSION, 3);
      fire(4, LAST_USE, []);
      expectViolation(() => fire(5, ENDED, []), "entry 5 fires [], not");
    });

    it("catch a will that is left out although its session exists", () => {
      expectViolation(() => fire(4, LAST_USE, []), "entry 4 fires [], not");
    });

    it("catch a will that is left out although its session ends only later in the batch", () => {
      timers.sessionEnded(SESSION, 5);
      expectViolation(() => fire(4, LAST_USE, []), "entry 4 fires [], not");
    });

    it("catch a will that fires twice", () => {
      fire(3, LAST_USE, [WILL]);
      timers.sessionEnded(SESSION, 4);
      expectViolation(() => fire(5, ENDED, [WILL]), "which is not set");
    });
  });

  it.each([LAST_USE, ENDED])("don't excuse an early will by the end of its session (active index %i)", (index) => {
    timers.sessionEnded(SESSION, 3);
    expectViolation(() => fire(4, index, [WILL]), "no will of a client that stays in touch fires");
  });
});
