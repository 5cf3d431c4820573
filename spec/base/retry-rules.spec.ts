import * as errors from "../../lib/base/errors.js";
import { judge, type Judgement } from "../../lib/base/retry-rules.js";

const TABLE: Record<Judgement, Error[]> = {
  again: [
    new errors.NotLeaderError("b", null),
    new errors.OverloadedError("maxPendingProposals", 1),
    new errors.ProposalIndeterminateError("timeout"),
    new errors.ProposalRejectedError("overwritten"),
    new errors.StoppedError("stopping"),
    new errors.StorageError("propose", "the disk is stalled"),
    new errors.TimeoutError("read", 1),
    new errors.TransportError("no answer"),
  ],
  elsewhere: [
    new errors.AccessError("unauthorized", "no token"),
    new errors.ConfigError([]),
    new errors.DivergedError("outvoted"),
    new errors.OutdatedError(1, 2, null),
    new errors.StorageFullError("no space"),
  ],
  giveUp: [
    new errors.AccessError("forbidden", "no right"),
    new errors.ActionRefusedError("sold out"),
    new errors.CommandTooLargeError(2, 1),
    new errors.CorruptLogError("log", 1, "damaged"),
    new errors.EncodingError("a Map"),
    new errors.FatalError("append", {}),
    new errors.JobError("stuck", "still runs"),
    new errors.KeyReusedError("k"),
    new errors.LockLostError("x", "expired"),
    new errors.MembershipChangeError("unknown node", null as never),
    new errors.OverloadedError("keys", 1, "wait", "cluster"),
    new errors.ResultLostError(1, 1),
    new errors.SessionExpiredError(1),
    new errors.StorageError("read", "compacted"),
    new errors.TransferError("refused", "no voter"),
    new TypeError("a bug"),
  ],
};
const ROWS = Object.entries(TABLE).flatMap(([judgement, list]) => list.map((error) => [error, judgement] as const));

test.each(ROWS.map(([error, judgement]) => [error.name, judgement, error] as const))(
  "%s means %s, whatever its text says",
  (_, judgement, error) => {
    expect(judge(error)).toBe(judgement);
    expect(judge(Object.assign(error, { message: "overloaded; retry later" }))).toBe(judgement);
  },
);

test("the table has every class of error", () => {
  const names = Object.keys(errors).filter((name) => /^[A-Z].*Error$/.test(name) && name !== "RaftError");
  expect(ROWS.map(([error]) => error.name)).toEqual(expect.arrayContaining(names));
});

test.each([undefined, null, "timeout", { name: "TimeoutError" }])("the thrown value %j means giveUp", (value) => {
  expect(judge(value)).toBe("giveUp");
});
