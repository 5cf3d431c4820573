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

  it("names the older nodes while one of them leads", () => {
    const { versions: _, ...older } = leader(0);
    expect(adviceOnVersions([older, initialMetrics("b")])).toContain("Not upgraded yet: a.");
  });

  it("says when `rxraft upgrade` is due, and nothing after it", () => {
    expect(adviceOnVersions([leader(0)])).toContain("run `rxraft upgrade`");
    expect(adviceOnVersions([leader(1)])).toBeNull();
  });

  it("says what format 3 does for a store", () => {
    expect(adviceOnVersions([leader(2, [], 3)])).toMatch(/run `rxraft upgrade`.*makes `initial` a fact of the cluster/);
    for (const other of [leader(1, [], 2), leader(3, [], 4)])
      expect(adviceOnVersions([other])).not.toContain("initial");
  });
});
