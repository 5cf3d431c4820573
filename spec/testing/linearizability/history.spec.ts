import { checkLinearizable, History } from "../../../lib/testing/linearizability.js";
import { keyValueModel, type KeyValueOperation, type KeyValueResult } from "../../system/simulation/key-value-model.js";

const put: KeyValueOperation = { type: "put", key: "a", value: "1" };

describe("History", () => {
  it("works as its documentation shows", () => {
    const history = new History<KeyValueOperation, KeyValueResult>();
    const call = history.begin("client 1", { type: "put", key: "a", value: "1" });
    call.done({ type: "stored", revision: 7 });
    expect(checkLinearizable(keyValueModel, history.calls).type).toBe("linearizable");
  });

  it("numbers the starts and ends of calls", () => {
    const history = new History<KeyValueOperation, KeyValueResult>();
    const [a, b] = [history.begin("a", put), history.begin("b", put)];
    b.done({ type: "stored" });
    a.done({ type: "stored" });
    expect(
      history.calls.map(({ client, start, outcome }) => [
        client,
        start,
        outcome.type === "returned" ? outcome.at : null,
      ]),
    ).toEqual([
      ["a", 1, 4],
      ["b", 2, 3],
    ]);
  });

  it("keeps unfinished calls open, gives `happened` calls no end time, and leaves out failed calls", () => {
    const history = new History<KeyValueOperation, KeyValueResult>();
    history.begin("unended", put);
    history.begin("unheard", put).happened({ type: "stored" });
    history.begin("failed", put).failed();
    expect(history.calls.map(({ client, outcome }) => [client, outcome])).toEqual([
      ["unended", { type: "open" }],
      ["unheard", { type: "returned", at: Infinity, result: { type: "stored" } }],
    ]);
  });

  it.each(["done", "happened"] as const)("`%s` uses the time of `tookEffect` as the end of the call", (end) => {
    const history = new History<KeyValueOperation, KeyValueResult>();
    const call = history.begin("a", put);
    call.tookEffect();
    history.begin("b", put);
    call.tookEffect();
    call[end]({ type: "stored" });
    expect(history.calls).toMatchObject([{ start: 1, outcome: { type: "returned", at: 2 } }, { start: 3 }]);
  });

  it("is checked in few steps when it has the time of each effect, even if all answers are lost", () => {
    const history = new History<KeyValueOperation, KeyValueResult>();
    let value = "v0";
    for (let i = 1; i <= 400; i += 1) {
      const writers = [1, 2, 3].map((client) =>
        history.begin(`client ${client}`, { type: "put", key: "x", value: `v${i % 5}` }),
      );
      const swap = history.begin("client 4", { type: "put", key: "x", value: `w${i % 5}`, expect: { value } });
      swap.tookEffect();
      swap.happened(i === 1 ? { type: "conflict", revision: null } : { type: "stored" });
      for (const writer of writers) {
        writer.tookEffect();
        writer.happened({ type: "stored" });
      }
      value = `v${i % 5}`;
    }
    const { type, steps } = checkLinearizable(keyValueModel, history.calls);
    expect(type).toBe("linearizable");
    expect(steps).toBeLessThan(20 * history.calls.length);
  });

  it("refuses to end a call twice", () => {
    const call = new History<KeyValueOperation, KeyValueResult>().begin("a", put);
    call.failed();
    expect(() => call.done({ type: "stored" })).toThrow("the call of a has already ended");
  });
});
