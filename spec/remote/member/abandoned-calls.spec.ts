import { Interruption } from "../../../lib/base/call.js";
import { COORDINATION_FORMAT } from "../../../lib/base/formats.js";
import { Upgrades } from "../../../lib/node/engine/calls/upgrades.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { StoreCluster } from "../../support/store-cluster.js";

const SECRET = "s".repeat(22);

afterEach(() => jest.restoreAllMocks());

describe.each([
  { type: "claim", name: "x", id: SECRET, ttlMs: 10_000 },
  { type: "schedule", step: { type: "takeSlot", name: "x", slot: 1, term: 1 } },
  { type: "open", secret: SECRET },
])("a call of the type $type that waits for older members", (call) => {
  async function formatAfterTheirUpgrade(hasClientGone: boolean) {
    // Without their reports, the members look as if they ran the first release.
    const silence = jest.spyOn(Upgrades.prototype, "handle").mockReturnValue();
    const cluster = await StoreCluster.started();
    const { service } = await cluster.follower();
    const gone = new Interruption();
    const answering = service.answer(
      { ...call, timeoutMs: 8_000 },
      { id: SECRET, owner: "o" },
      rightsOf("write"),
      gone,
    );
    await cluster.clock.advance(500);
    if (hasClientGone) gone.abort(null);
    silence.mockRestore();
    await cluster.clock.advance(5_000);
    expect(await answering).toHaveProperty(hasClientGone ? "error" : "value");
    expect(cluster.errors).toEqual([]);
    return service.coordinationService.agreedFormat;
  }

  it("raises the format once they are upgraded", async () => {
    expect(await formatAfterTheirUpgrade(false)).toBe(COORDINATION_FORMAT);
  });

  it("leaves the format as it is if its client has gone", async () => {
    expect(await formatAfterTheirUpgrade(true)).toBe(0);
  });
});
