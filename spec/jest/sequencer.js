import Sequencer from "@jest/test-sequencer";

/** The test files that take longest, mostly because they wait for other processes and real timers. */
const SLOWEST = [
  ...["system/scenarios/deleted-files", "system/parts/parts", "system/problems/problems", "ops/recovery/rejoining"],
  ...["sqlite/contract", "node/contract", "store/contract/stores", "testing/simulation"],
  ...["sqlite/disk/room", "system/scenarios/ways-back", "cli/cluster", "store/pipes/delivery"],
  ...["system/mutants/mutants.long", "system/tla/mistakes.long", "testing/simulation.long", "testing/faults.long"],
  ...["system/life/life.long", "system/chaos/chaos.long", "sqlite/orders.long", "sqlite/simulation.long"],
  ...["sqlite/simulation", "system/simulate/sqlite-mutants.long", "system/overload/random-loads.long"],
  ...["cli/check/main.long", "remote/client/disturbances/table.long", "sqlite/kills.long"],
];

/**
 * Starts the slowest files first, so that none of them runs alone at the end. With an empty cache, Jest knows no
 * durations and starts the largest files first.
 */
export default class SlowestFirst extends Sequencer {
  sort(tests) {
    const nameOf = (path) => path.replaceAll("\\", "/").replace(/^.*\/spec\/|(\.integration)?\.spec\.ts$/g, "");
    const isSlow = ({ path }) => SLOWEST.includes(nameOf(path));
    const sorted = super.sort(tests);
    return [...sorted.filter(isSlow), ...sorted.filter((test) => !isSlow(test))];
  }
}
