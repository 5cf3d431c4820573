import { type Balance, MIB } from "../../../lib/sqlite/disk/account.js";
import { LogPressureGauge } from "../../../lib/sqlite/disk/log-pressure.js";

const ALONE = new Map<string, never>();

/** A disk whose reserve has 32 MiB. */
function disk(usedMib: number, freeMib: number): Balance {
  const [usedBytes, spareBytes, reserveBytes] = [usedMib * MIB, freeMib * MIB, 32 * MIB];
  const capacityBytes = usedBytes + spareBytes - reserveBytes;
  return { usedBytes, spareBytes, reserveBytes, capacityBytes, workBytes: spareBytes } as Balance;
}

describe("the pressure on the log", () => {
  it.each([
    ["is urgent earlier while rows grow fast", disk(5, 60), "urgent"],
    ["is not urgent earlier because another program has taken space", disk(0, 60), "some"],
    ["is none if the file system doesn't tell its free space", disk(5, Infinity), "none"],
  ])("%s", (_, next, pressure) => {
    const gauge = new LogPressureGauge();
    expect([gauge.measure(disk(0, 70), ALONE), gauge.measure(next, ALONE)]).toEqual(["none", pressure]);
  });

  it("is urgent after a peer's refusal only on members that lack that room", () => {
    const peers = new Map([["b", { refusedBytes: 200 * MIB }]]);
    expect([100, 900].map((free) => new LogPressureGauge().measure(disk(0, free), peers))).toEqual(["urgent", "none"]);
  });

  it("ends some surveys after a refusal", () => {
    const gauge = new LogPressureGauge();
    gauge.noteRefusal(200 * MIB);
    const pressures = Array.from({ length: 10 }, () => gauge.measure(disk(0, 100), ALONE));
    expect([pressures[0], pressures.at(-1), gauge.facts]).toEqual(["urgent", "none", {}]);
  });
});
