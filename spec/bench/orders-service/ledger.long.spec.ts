import { Ledger, noObservations, type Observations, type StoredOrder } from "./ledger.js";

const FIRST: StoredOrder = { id: "1", item: "first", status: "cancelled" };
const SECOND: StoredOrder = { id: "2", item: "second", status: "unpaid" };

/** Its two orders are due at 100 and at 150. */
function ledgerWith(...samples: Partial<Observations>[]): Ledger {
  const ledger = new Ledger(100);
  ledger.add({ ...noObservations(), acknowledged: [["first", "1", 0]] });
  ledger.add({ ...noObservations(), acknowledged: [["second", "2", 50]] });
  for (const seen of samples) ledger.add({ ...noObservations(), ...seen });
  return ledger;
}

describe("the checks of the orders service", () => {
  it("pass if all is stored and delivered, even twice, and a later timer still waits", () => {
    const ledger = ledgerWith({ pipedOrders: ["1"] }, { pipedOrders: ["1", "2"], pipedExpiries: ["1"] });
    expect(ledger.checkRefusals()).toEqual({ checked: 2, wrong: 0 });
    expect(ledger.checkPipe(149)).toEqual({ checked: 3, wrong: 0 });
    expect(ledger.checkOrders([FIRST, SECOND])).toEqual({ checked: 2, wrong: 0 });
    expect(ledger.checkTimers([FIRST, SECOND], 149)).toEqual({ checked: 1, wrong: 0 });
  });

  it("count the refusals of all samples", () => {
    const seen = { refusals: { OverloadedError: { count: 2, message: "full" } } };
    const check = ledgerWith(seen, seen, {}).checkRefusals();
    expect(check).toEqual({ checked: 6, wrong: 4, example: "OverloadedError: full" });
  });

  it.each([
    ["lost", []],
    ["repeated", ["2", "3"]],
    ["replaced", ["3"]],
  ])("find a %s order", (_, ids) => {
    const check = ledgerWith().checkOrders([FIRST, ...ids.map((id) => ({ ...SECOND, id }))]);
    expect(check).toEqual({ checked: 2, wrong: 1, example: `order 2 is stored as [${ids.join()}]` });
  });

  it.each([
    ["order 2", { pipedOrders: ["1"] }],
    ["the expiry of order 1", { pipedExpiries: [] }],
    ["a gap: overflow", { pipeGaps: ["overflow"] }],
  ])("find what the pipe has missed: %s", (example, fault) => {
    const ledger = ledgerWith({ pipedOrders: ["1", "2"], pipedExpiries: ["1"], ...fault });
    expect(ledger.checkPipe(100)).toEqual({ checked: 3, wrong: 1, example });
  });

  it("find a due timer that has not fired", () => {
    expect(ledgerWith().checkTimers([FIRST, SECOND], 150)).toEqual({ checked: 2, wrong: 1, example: "order 2" });
  });
});
