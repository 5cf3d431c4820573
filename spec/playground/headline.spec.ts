import { Random } from "../../lib/core/random.js";
import { framesOf } from "../../lib/ops/dashboard/cluster.js";
import { endOf } from "../../lib/ops/dashboard/facts.js";
import { type Health, healthOf } from "../../lib/ops/dashboard/health.js";
import { History } from "../../lib/ops/dashboard/history.js";
import { partsOf } from "../../lib/ops/dashboard/words.js";
import { Cluster } from "../../playground/cluster.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { SEED } from "../support/seed.js";

/** A cluster of the playground, and what the dashboard says about it. */
async function watched(size: number, seed = 0): Promise<{ cluster: Cluster; health: () => Health }> {
  const [cluster, history] = [new Cluster({ size, seed }), new History()];
  cluster.updates.subscribe((update) => {
    const nowMs = cluster.clock.wallTime();
    if (update.type === "items") for (const item of update.items) history.add(update.node, item, nowMs);
    if (update.type === "connected") history.add(update.node, { type: "Connected", clockOffsetMs: 0 }, nowMs);
    if (update.type === "disconnected") history.add(update.node, { type: "Disconnected", reason: "killed" }, nowMs);
  });
  await cluster.start();
  const health = (): Health => {
    const found = healthOf(defined(framesOf(history).at(-1)), history.metricsAt(endOf(Infinity)));
    return { ...found, headline: partsOf(found.headline).join("") };
  };
  return { cluster, health };
}

/** Makes one to three changes at once, and returns them in words. */
function disturb(cluster: Cluster, random: Random): string[] {
  const pick = <T>(list: readonly T[]): T => defined(list[Math.floor(random.next() * list.length)]);
  return Array.from({ length: pick([1, 2, 3]) }, () => {
    const id = pick(cluster.founders);
    const peer = pick(cluster.founders.filter((each) => each !== id));
    const change = pick(["kill", "restart", "cut off", "cut", "cut", "cut", "repair"] as const);
    if (change === "kill" || change === "restart") cluster.server(id)[change]();
    else if (change === "cut") cluster.setLinks(id, "cut", [peer]);
    else cluster.setLinks(id, change === "repair" ? "fast" : "cut");
    return change === "cut" ? `cut ${id}–${peer}` : `${change} ${id}`;
  });
}

/** True if the leader commits an entry that is written now, without another election. */
async function commitsWrite(cluster: Cluster): Promise<boolean> {
  const { leader } = cluster;
  if (leader === undefined) return false;
  const outcome = { hasCommitted: false };
  const isSameLeader = (): boolean => cluster.leader?.id === leader.id && cluster.leader.term === leader.term;
  const settle = (hasCommitted: boolean): void => void (outcome.hasCommitted = hasCommitted && isSameLeader());
  cluster.write("x", "1").then(
    () => settle(true),
    () => settle(false),
  );
  return cluster.run(1000, () => outcome.hasCommitted);
}

/** Compares the headline with a write after each of several changes. Returns the headlines, without their ids. */
async function compare(seed: number): Promise<string[]> {
  const random = new Random(seed);
  const { cluster, health } = await watched(3 + (seed % 5), seed);
  const [changes, headlines]: [string[], string[]] = [[], []];
  for (let round = 0; round < 5; round += 1) {
    changes.push(...disturb(cluster, random));
    await cluster.run(random.next() < 0.5 ? 1 : 1500);
    const { headline, problems } = health();
    const commits = await commitsWrite(cluster);
    const promisesWrites = /: node \w leads$/.test(headline);
    expect({ seed, changes, headline, commits }).toEqual({ seed, changes, headline, commits: promisesWrites });
    for (const { message, nextStep } of problems.filter(({ code }) => code === "memberUnreachable")) {
      expect(message.match(/\b[A-G]\b/g)).toEqual(expect.arrayContaining(nextStep.match(/\b[A-G]\b/g) ?? []));
      expect(nextStep).not.toMatch(/secret|certificate/);
    }
    headlines.push(headline.replace(/\b[A-G]\b/g, "X"));
  }
  return headlines;
}

describe("the headline in the playground", () => {
  it("names a leader with a majority, although members that are cut off complain about its followers", async () => {
    const { cluster, health } = await watched(5);
    cluster.server("E").kill();
    cluster.setLinks("C", "cut");
    cluster.setLinks("B", "cut", ["D"]);
    await cluster.run(1);
    expect(health().headline).toBe("Working, but weakened: node A leads");
    expect(await commitsWrite(cluster)).toBe(true);
  });

  it("names a leader in a minority until it steps down", async () => {
    const { cluster, health } = await watched(5, 1);
    for (const id of ["A", "B"]) cluster.setLinks(id, "cut", ["C", "D", "E"]);
    await cluster.run(1);
    expect(health().headline).toBe("Node A leads without a majority: writes must wait");
    await cluster.run(1000, () => cluster.leader === undefined);
    expect(health().headline).toBe("No leader: writes must wait");
  });

  it("agrees with what commits after drawn kills and cuts", () => compare(SEED));

  long(it)("agrees with what commits for many seeds", async () => {
    const headlines = new Set<string>();
    for (let i = 0; i < 100; i += 1) for (const headline of await compare(1000 * SEED + i)) headlines.add(headline);
    expect([...headlines]).toEqual(
      expect.arrayContaining([
        "Working, but weakened: node X leads",
        "Node X leads without a majority: writes must wait",
        "No leader: writes must wait",
        "No majority: writes have stopped",
      ]),
    );
  });
});
