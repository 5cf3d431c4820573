import { defined } from "../../../support/defined.js";
import { damageEverySnapshot } from "../../../support/flip-bit.js";
import { CHUNK, SnapshotFixture } from "../../../support/snapshot-fixture.js";

/** A transfer fails after this time without a reply (`electionTimeoutMaxMs` · (1 + 2 + 4 + 8 + 16)). */
const PATIENCE_MS = 31_000;

describe("every snapshot transfer causes one SnapshotSent, whose outcome is", () => {
  let fixture: SnapshotFixture;
  beforeEach(async () => (fixture = await SnapshotFixture.opened()));
  afterEach(() => fixture.cluster.stop());

  /** Starts a transfer to `d` of which only the first five chunks arrive. */
  const halfWay = async (): Promise<void> => {
    fixture.watch({ chunk: ({ offset }) => (offset >= 5 * CHUNK ? "drop" : "deliver") });
    await fixture.join();
    await fixture.cluster.until(() => fixture.replies.at(-1)?.received === 5 * CHUNK);
    expect(fixture.outcomes).toEqual([]);
  };
  const sent = (): unknown =>
    fixture.cluster.eventsOf(fixture.leader.id, "SnapshotSent").map(({ peer, outcome }) => [peer, outcome]);

  test("`acknowledged` if the peer has the snapshot", async () => {
    await fixture.join();
    await fixture.arrival();
    await fixture.cluster.settle();
    expect(sent()).toEqual([["d", "acknowledged"]]);
    expect(fixture.leader.node.metrics.value.counters.snapshotsSent).toBe(1);
  });

  test("`failed` if the peer answers no probe; the next transfer continues after the bytes that the peer has", async () => {
    await halfWay();
    await fixture.cluster.advance(PATIENCE_MS + 100);
    expect(sent()).toEqual([["d", "failed"]]);
    fixture.watch();
    fixture.chunks = [];
    await fixture.arrival();
    expect(fixture.chunks.filter(({ data }) => data.length > 0).map(({ offset }) => offset / CHUNK)).toEqual([
      5, 6, 7, 8, 9, 10,
    ]);
    await fixture.cluster.settle();
    expect(sent()).toEqual([
      ["d", "failed"],
      ["d", "acknowledged"],
    ]);
  });

  test("`failed` if the leader can't read its snapshot, nor a new one; the leader then stops", async () => {
    const { cluster, leader } = fixture;
    damageEverySnapshot(cluster.disk(leader.id));
    await fixture.join();
    await cluster.until(() => leader.ended !== null);
    expect(sent()).toEqual([["d", "failed"]]);
  });

  test.each(["older than the log", "shorter than it says"])("`failed` if the snapshot is %s", async (fault) => {
    const { storage } = fixture.leader.options;
    const { meta } = defined(await storage.readSnapshot());
    const last = fault === "older than the log" ? { index: 1, term: 1 } : meta.last;
    const chunks = (async function* () {})();
    jest.spyOn(storage, "readSnapshot").mockResolvedValueOnce({ meta: { ...meta, last }, chunks });
    await fixture.join();
    await fixture.arrival();
    await fixture.cluster.settle();
    expect(fixture.outcomes).toEqual(["failed", "acknowledged"]);
  });

  test("`superseded` if a newer snapshot is sent instead", async () => {
    await halfWay();
    await fixture.leader.node.propose("newer");
    await fixture.compact();
    fixture.watch();
    await fixture.cluster.until(
      () => fixture.cluster.run("d").machine.words.length === 11,
      "the newer snapshot",
      2_000,
    );
    await fixture.cluster.settle();
    expect(sent()).toEqual([
      ["d", "superseded"],
      ["d", "acknowledged"],
    ]);
  });

  test("`removed` if the peer is no longer a member", async () => {
    await halfWay();
    await fixture.leader.node.changeMembership({ remove: ["d"] });
    await fixture.cluster.settle();
    expect(sent()).toEqual([["d", "removed"]]);
  });

  test("`leadershipLost` if another node becomes the leader", async () => {
    await halfWay();
    const { cluster, leader } = fixture;
    void leader.node.transferLeadership().catch(() => undefined);
    await cluster.until(() => leader.node.metrics.value.role !== "leader");
    expect(sent()).toEqual([["d", "leadershipLost"]]);
  });

  test("`leadershipLost` if the leader is isolated and steps down", async () => {
    await halfWay();
    const { cluster, leader } = fixture;
    cluster.network.isolate(leader.id);
    await cluster.until(() => leader.node.metrics.value.role !== "leader");
    expect(sent()).toEqual([["d", "leadershipLost"]]);
  });

  test("`leadershipLost` if the leader stops", async () => {
    await halfWay();
    const { cluster, leader } = fixture;
    const stopped = leader.node.stop();
    await cluster.advance(5_000);
    await stopped;
    expect(sent()).toEqual([["d", "leadershipLost"]]);
    expect(leader.ended).toBe("complete");
  });
});
