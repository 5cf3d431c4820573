import { inspect } from "node:util";
import { AccessError, ActionRefusedError, RaftError, TimeoutError } from "../../lib/index.js";
import { problemOf } from "../../lib/ops/http/exchange.js";
import { fromWire, toWire } from "../../lib/remote/member/wire-errors.js";
import { defined } from "../support/defined.js";

describe("the HTTP status of an error", () => {
  it("is neither serialized nor seen by frameworks", () => {
    const error = new ActionRefusedError("sold out");
    expect(error.suggestedStatus).toBe(409);
    expect(JSON.stringify([error, Reflect.ownKeys(error), inspect(error)])).not.toContain("suggestedStatus");
    expect(["status", "statusCode", "httpStatus"].filter((name) => name in error)).toEqual([]);
  });

  it.each([
    ["unauthorized", 401],
    ["forbidden", 403],
  ] as const)("is the same on a member, in a handler and on a client: %s", (reason, status) => {
    const error = new AccessError(reason, "no");
    expect([error.suggestedStatus, problemOf(error).status, fromWire(defined(toWire(error))).suggestedStatus]).toEqual([
      status,
      status,
      status,
    ]);
  });

  it("is 500 in a subclass, and may be assigned like any property", () => {
    class OwnError extends RaftError {}
    expect(JSON.stringify(Object.assign(new OwnError(), { suggestedStatus: 418 }))).toContain('"suggestedStatus":418');
    expect(new OwnError().suggestedStatus).toBe(500);
  });

  it("may be assigned for a whole class", () => {
    const original = Object.getOwnPropertyDescriptors(TimeoutError.prototype);
    try {
      Object.assign(TimeoutError.prototype, { suggestedStatus: 408 });
      expect(new TimeoutError("read", 1).suggestedStatus).toBe(408);
    } finally {
      Object.defineProperties(TimeoutError.prototype, original);
    }
  });
});
