import type { PipedTransition } from "../../../../lib/index.js";
import { InvariantViolation } from "../../../../lib/testing/invariants.js";
import { PipeInvariants } from "./pipes.js";

const START = { id: "10:1", key: "k10", index: 10, origin: "snapshot", reason: "start" } as const;
const logged = (index: number) => ({ id: `${index}:1`, index, origin: "dispatch", action: index }) as const;
const action = (index: number) => ({ ...logged(index), key: `k${index}` });
const gap = (index: number, missed: number) =>
  ({ id: `${index}:1`, key: `k${index}`, index, origin: "snapshot", reason: "overflow", missed }) as const;

/** The pipe owes 11 to 15. The holder with the token 1 has finished one batch, through 12. */
function begunPipe({ mayOverflow = true } = {}): PipeInvariants {
  const pipe = new PipeInvariants({ name: "audit", maxBatch: 3, mayOverflow }, () => undefined);
  for (const index of [9, 11]) pipe.happened(logged(index));
  pipe.started(10);
  for (const index of [9, 11, 12, 13, 14, 15]) pipe.happened(logged(index));
  pipe.offered([START, action(11), action(12)], 1)();
  return pipe;
}

describe("the invariants of a pipe", () => {
  it("accept a new holder's repeats and an exact gap, and count only finished batches", () => {
    const pipe = begunPipe();
    const finish = pipe.offered([START, gap(14, 4), action(15)], 2);
    expect(pipe.backlog).toBe("the pipe audit has not delivered 13:1");
    finish();
    expect(pipe.backlog).toBeNull();
  });

  it.each<[string, PipedTransition[], RegExp]>([
    ["a skipped transition", [action(14)], /skips 1 from 13:1/],
    ["a doubled transition", [action(13), action(13)], /goes back by 1/],
    ["a gap that counts too few", [gap(14, 1)], /skips 1 from 13:1/],
    ["a gap that counts too many", [gap(14, 3)], /goes back by 1/],
    ["an empty gap", [gap(12, 0)], /impossible gap/],
    ["another action", [{ ...action(13), action: 0 }], /only what has happened/],
    ["an invented transition", [action(16)], /no such id/],
    ["a transition from before the start", [action(9)], /no such id/],
    ["an empty batch", [], /1 to maxBatch/],
  ])("refuse %s, from the same holder and from a new one", (_name, batch, message) => {
    for (const token of [1, 2]) {
      const offer = () => begunPipe().offered(batch, token);
      expect(offer).toThrow(InvariantViolation);
      expect(offer).toThrow(message);
    }
  });

  it("refuse a gap if the journal has room", () => {
    expect(() => begunPipe({ mayOverflow: false }).offered([gap(14, 2)], 1)).toThrow(InvariantViolation);
  });
});
