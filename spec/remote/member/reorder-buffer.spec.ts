import { msgpackCodec } from "../../../lib/index.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";

const secret = "s".repeat(16);
const action = msgpackCodec().encode("one");
const CALL = {
  type: "dispatchAfter",
  timeoutMs: 30_000,
  session: 1,
  secret,
  sequence: 2,
  ackedThrough: 0,
  isRenewing: true,
  limitMs: 10_000,
  leftMs: 10_000,
  version: 0,
  action,
};

let cluster: StoreCluster;
const send = (fields: object) =>
  cluster.member("a").service.answer({ ...CALL, ...fields }, { id: secret, owner: "x" }, rightsOf("write"));
beforeEach(async () => (cluster = await StoreCluster.started()));

test("a member holds 2,048 actions whose predecessors are missing, and returns them after 800 ms", async () => {
  const calls = Array.from({ length: 2_050 }, (_, ticket) => send({ ticket, after: 1 }));
  const outcomes = calls.map((call) => outcomeOf(call));
  await cluster.clock.advance(790);
  expect(outcomes.filter(({ state }) => state === "pending")).toHaveLength(2_048);
  expect(await cluster.run(Promise.all(calls), 50)).toEqual(calls.map(() => ({ value: null, user: "" })));
});

test.each([{ ticket: 1 }, { after: 1 }, { ticket: 1, after: 1, secret: 7 }, { type: "dispatch", ticket: "x" }])(
  "it refuses the fields %j",
  async (fields) => expect(await send(fields)).toMatchObject({ error: { name: "EncodingError" } }),
);
