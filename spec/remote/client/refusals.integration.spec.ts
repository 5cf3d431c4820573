import { AccessError, EncodingError, OverloadedError, TransportError } from "../../../lib/index.js";
import { recorded } from "../../support/recorded.js";
import { StoreCluster } from "../../support/store-cluster.js";

describe("a client whose member has a full queue", () => {
  test("dispatches, and keeps its lock, through another member", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect({ hasState: false });
    const lock = await cluster.run(store.lock("x"));
    const { coordinationService } = cluster.member("a").service;
    const backlog = new OverloadedError("the backlog of events", 1);
    jest.spyOn(coordinationService.node, "propose").mockRejectedValue(backlog);
    jest.spyOn(coordinationService, "propose").mockRejectedValue(backlog);

    await cluster.run(store.dispatch("one", { lock }), 100);
    await cluster.clock.advance(20_000);
    expect([lock.held, network.calls.at(-1)?.member]).toEqual([true, "b"]);
  });
});

describe.each([[["a"]], [["a", "b", "c"]]])("a state that the members %j have begun to refuse", (members) => {
  async function refusedWith(error: Error) {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect({ members });
    const { notes } = recorded(store.state);
    network.streamError = error;
    network.breakStreams();
    return { cluster, store, network, notes };
  }

  describe.each(["unauthorized", "forbidden"] as const)("as %s", (reason) => {
    test("outlasts the renewal of a login", async () => {
      const { cluster, store, network, notes } = await refusedWith(new AccessError(reason, "expired"));
      await cluster.clock.advance(9_900);
      network.streamError = undefined;
      await cluster.run(cluster.member("a").store.dispatch("news"));
      await cluster.until(() => store.connection.value === "live", 500);
      expect(notes).toEqual([[], ["news"]]);
    });

    test("errors after requestTimeoutMs, and forgets its value", async () => {
      const { cluster, store, notes } = await refusedWith(new AccessError(reason, "expired"));
      await cluster.clock.advance(10_200);
      expect(notes).toEqual([[], "error: expired"]);
      const late = [recorded(store.state).notes, recorded(store.connection).notes];
      expect(late).toEqual([[], ["stale"]]);
      expect(() => store.state.value).toThrow(AccessError);
      await cluster.clock.advance(1_200); // it asks the members for a second, because somebody may have logged in
      expect(late).toEqual([["error: expired"], ["stale", "complete"]]);
    });
  });

  test("does not count the time without a network", async () => {
    const expired = new AccessError("unauthorized", "expired");
    const { cluster, network, notes } = await refusedWith(expired);
    for (const [error, ms] of [
      [expired, 1_000],
      [new TransportError("offline"), 60_000],
      [expired, 9_000],
    ] as const) {
      network.streamError = error;
      await cluster.clock.advance(ms);
    }
    expect(notes).toEqual([[]]);
  });

  test("errors at once if its view fails on all of them", async () => {
    const { cluster, store, notes } = await refusedWith(new EncodingError("too large"));
    await cluster.clock.advance(500);
    expect(notes).toEqual([[], "error: too large"]);
    expect(store.state.value).toEqual([]); // its user may still see it
  });
});
