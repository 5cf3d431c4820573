import type { Action } from "../../lib/ops/dashboard/source.js";
import { Player } from "../../playground/player.js";
import { describeScene, SceneHistory } from "../../playground/scene.js";
import { long } from "../support/long.js";

async function open(place: string): Promise<Player> {
  const player = new Player(place);
  player.set({ speed: 1 });
  await player.start();
  return player;
}

async function perform(player: Player, action: Action): Promise<string> {
  const answer = player.perform(action).catch(String);
  await player.tick(1000);
  return answer;
}

describe("the playground", () => {
  it.each([
    ["", "nodes/5"],
    ["nodes/99", "nodes/7"],
    ["nodes/0", "nodes/3"],
    ["election/99", "election/7"],
    ["election/x", "election/1"],
    ["%/3", "nodes/5"],
  ])("reads the place '%s' as %s", (place, meant) => {
    expect(new Player(place).place).toBe(meant);
  });

  it("slows, stops and steps its clock", async () => {
    const player = await open("election");
    const startMs = player.now();
    player.set({ speed: 0.01 });
    await player.tick(1000);
    player.set({ isStopped: true });
    await player.tick(1000);
    expect(player.now() - startMs).toBeCloseTo(10);
    player.stepClock();
    await player.tick(1000);
    expect(player.cluster.scene.flights.map(({ sentMs }) => sentMs)).toEqual(Array(4).fill(player.now()));
  });

  it("ends a story when the visitor intervenes, and remembers the past", async () => {
    const player = await open("figure-8");
    await player.tick(1000);
    const pastMs = player.now() - 1;
    player.intervene((cluster) => cluster.server("A").kill());
    await player.tick(3000);
    expect(player.story).toBeUndefined();
    expect(player.answer).toContain("A was killed before it answered");
    expect(describeScene(player.cluster.scene)).toMatch(/^Node [B-E] leads/);
    expect(player.cluster.history.at(pastMs)?.nodes[0]?.role).toBe("leader");
  });

  it.each(["disks", "links"])("commits later with slow %s", async (part) => {
    const player = await open("nodes/3");
    if (part === "links") player.cluster.setLinks("A", "slow");
    else for (const id of ["B", "C"]) player.cluster.server(id).setDiskSlow(true);
    player.intervene((cluster) => cluster.write("x", "1"));
    await player.tick(150);
    expect(player.answer).toContain("waits");
    await player.tick(500);
    expect(player.answer).toContain("x=1 is committed");
  });

  long(it)("keeps its logs short, and a node that was down catches up from a snapshot", async () => {
    const player = await open("nodes/3");
    const { cluster } = player;
    cluster.server("C").kill();
    await player.tick(20_000);
    player.set({ keepsWriting: false });
    cluster.repair();
    expect(await cluster.run(3000, () => cluster.isAtRest)).toBe(true);
    expect(cluster.view("A").log.length).toBeLessThanOrEqual(50);
    expect(cluster.view("C").compacted).toBeGreaterThan(50);
    expect(cluster.view("C").keys).toEqual(cluster.view("A").keys);
  });

  it("forgets the oldest scenes", () => {
    const history = new SceneHistory(10);
    for (let timeMs = 0; timeMs < 100; timeMs++) history.add({ timeMs, nodes: [], links: new Map(), flights: [] });
    expect([89, 90.5, 200].map((timeMs) => history.at(timeMs)?.timeMs)).toEqual([undefined, 90, 99]);
  });

  it("performs the dashboard's actions, and explains refusals", async () => {
    const player = await open("nodes/3");
    expect(await perform(player, { type: "remove", node: "C" })).toContain("needs 3 nodes");
    expect(await perform(player, { type: "add", node: "no id", address: "", isLearner: false })).toContain(
      "ConfigError",
    );
    await perform(player, { type: "add", node: "D", address: "", isLearner: false });
    expect(await perform(player, { type: "transfer", node: "D" })).toBe("D leads now.");
    await perform(player, { type: "remove", node: "D" });
    expect(player.cluster.leader?.configuration.voters).toEqual(["A", "B", "C"]);
    for (const id of ["B", "C"]) player.cluster.server(id).kill();
    expect(await perform(player, { type: "snapshot", node: "B" })).toContain("B is down");
    expect(describeScene(player.cluster.scene)).toContain("No node reaches 2 of the 3 voters");
  });

  it("keeps 3 nodes if removals overlap", async () => {
    const player = await open("nodes/4");
    const first = player.perform({ type: "remove", node: "D" });
    expect(await perform(player, { type: "remove", node: "C" })).toContain("needs 3 nodes");
    expect(await first).toBe("D is no longer a member.");
  });
});
