import { adviceOnVersions } from "../../lib/cli/upgrade-command.js";
import { initialMetrics, type RaftMetrics } from "../../lib/events/metrics.js";

const leader = (agreedFormat: number, heldBackBy: readonly string[] = [], format = 1): RaftMetrics => ({
  ...initialMetrics("a"),
  role: "leader",
  versions: { own: { machine: 0, format }, agreed: { machine: 0, format: agreedFormat }, heldBackBy },
});

describe("the status of an upgrade", () => {
  it("names the members that hold it back", () => {
    expect(adviceOnVersions([leader(0, ["b", "c"])])).toContain("Not upgraded yet, or silent: b, c.");
  });

  describe("while c is down", () => {
    const running = (machines: readonly number[], storage: RaftMetrics["storage"] = null): RaftMetrics[] =>
      machines.map((machine, at) => ({
        ...initialMetrics("ab"[at]),
        role: at === 0 ? "leader" : "follower",
        storage,
        versions: { own: { machine, format: 6 }, agreed: { machine: 0, format: 6 }, heldBackBy: at === 0 ? ["c"] : [] },
      }));
    const database = { logBytes: 0, snapshotBytes: 0, stateBytes: 0, databaseBytes: 4_096 };

    it("says nothing if the others run what the cluster has agreed on", () => {
      expect(adviceOnVersions(running([0, 0]))).toBeNull();
    });

    it("says nothing if the others have the same SQL migrations, which never raise the agreed version", () => {
      expect(adviceOnVersions(running([2, 2], database))).toBeNull();
    });

    it("names c if the others have a newer reducer, or differ in their migrations", () => {
      expect(adviceOnVersions(running([1, 1]))).toContain("Not upgraded yet, or silent: c.");
      expect(adviceOnVersions(running([2, 1], database))).toContain("Not upgraded yet, or silent: c.");
    });
  });

  it("says when `rxraft upgrade` is due, and nothing after it", () => {
    expect(adviceOnVersions([leader(0)])).toContain("run `rxraft upgrade`");
    expect(adviceOnVersions([leader(1)])).toBeNull();
  });
});
