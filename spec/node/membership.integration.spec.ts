import { membersOf } from "../../lib/core/configuration.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { MemoryCluster, outcomeOf, type NodeRun } from "../support/memory-cluster.js";

describe("changeMembership", () => {
  let cluster: MemoryCluster;
  let leader: NodeRun;
  const open = async (settings = {}): Promise<void> => {
    cluster = await MemoryCluster.started({ settings });
    leader = await cluster.leader();
    await cluster.advance(300);
  };
  const voters = (run: NodeRun): readonly string[] => run.node.metrics.value.membership.effective.voters;
  afterEach(() => cluster.stop());

  test("a node with an empty directory is added, catches up, and is promoted automatically", async () => {
    await open();
    for (let i = 0; i < 50; i += 1) await leader.node.propose(`x${i}`);
    const joiner = await cluster.join("d");
    expect(joiner.node.metrics.value.role).toBe("learner");
    const added = await leader.node.changeMembership({ add: { d: { address: "d:1", metadata: { zone: "z" } } } });
    expect(added).toMatchObject({
      index: expect.any(Number),
      configuration: {
        voters: ["a", "b", "c"],
        learners: ["d"],
        nodes: { d: { address: "d:1", metadata: { zone: "z" } } },
      },
    });
    await cluster.until(() => voters(joiner).includes("d"), "the promotion");
    expect(cluster.eventsOf(leader.id, "LearnerPromoted")).toMatchObject([{ learner: "d" }]);
    await cluster.until(() => joiner.machine.words.length === 50);
    expect(joiner.node.metrics.value).toMatchObject({ role: "follower", leaderId: leader.id });
    expect(cluster.eventsOf("d", "ClusterBootstrapped")).toEqual([]);
  });

  test("calls with promote, demote, remove or setAddress resolve once the new configuration is committed", async () => {
    await open();
    const [b, c] = cluster.others(leader).map(({ id }) => id);
    await cluster.join("d");
    await leader.node.changeMembership({ add: { d: { address: "d:1", autoPromote: false } } });
    await leader.node.changeMembership({ promote: ["d"], demote: [defined(b)] });
    await leader.node.changeMembership({ setAddress: { d: "d:2" } });
    const { index, configuration } = await leader.node.changeMembership({ remove: [defined(c)] });
    expect(configuration).toMatchObject({
      voters: [leader.id, "d"].sort(),
      learners: [b],
      nodes: { d: { address: "d:2" } },
    });
    expect(membersOf(configuration)).not.toContain(c);
    expect(leader.node.metrics.value.membership).toMatchObject({ committedIndex: index, effectiveIndex: index });
    await cluster.advance(300);
    expect(cluster.node(defined(b)).metrics.value.role).toBe("learner");
    const { length } = cluster.eventsOf(leader.id, "MembershipCommitted");
    // The first configuration was in the store from the start.
    expect(cluster.eventsOf(leader.id, "MembershipAppended")).toHaveLength(length - 1);
  });

  test("a change with a wrong `expected` is refused, and the error contains the current configuration", async () => {
    await open();
    const { effective, effectiveIndex } = leader.node.metrics.value.membership;
    const stale = leader.node.changeMembership(
      { demote: [defined(cluster.others(leader)[0]).id] },
      { expected: effectiveIndex + 1 },
    );
    await expect(stale).rejects.toMatchObject({
      name: "MembershipChangeError",
      current: effective,
      outcome: "refused",
      reason: `the configuration is at index ${effectiveIndex}, not ${effectiveIndex + 1}`,
    });
    expect(cluster.eventsOf(leader.id, "MembershipRejected")).toHaveLength(1);
    await expect(leader.node.changeMembership({}, { expected: effectiveIndex })).resolves.toMatchObject({
      configuration: effective,
    });
  });

  test("a follower refuses a change whose `expected` is NaN", async () => {
    await open();
    await expect(defined(cluster.others(leader)[0]).node.changeMembership({}, { expected: NaN })).rejects.toMatchObject(
      {
        outcome: "refused",
        reason: "`expected` is NaN; give the index of a configuration",
      },
    );
  });

  test("a second change waits until the first one is done", async () => {
    await open();
    const [x = "", y = ""] = cluster.others(leader).map(({ id }) => id);
    const first = leader.node.changeMembership({ demote: [x] });
    const second = leader.node.changeMembership({ setAddress: { [x]: "new:1" } });
    expect((await first).configuration).toMatchObject({ voters: [leader.id, y].sort(), learners: [x] });
    expect((await second).configuration).toMatchObject({ learners: [x], nodes: { [x]: { address: "new:1" } } });
  });

  test("a change waits for a majority of the new voters, and its refusal names the servers that are missing", async () => {
    await open();
    const [x = "", y = ""] = cluster.others(leader).map(({ id }) => id);
    cluster.crash(y);
    const removal = outcomeOf(leader.node.changeMembership({ remove: [x] }, { timeoutMs: 2_000 }));
    await cluster.until(() => removal.state !== "pending");
    expect(removal.error).toMatchObject({ name: "MembershipChangeError", outcome: "refused" });
    expect((removal.error as Error).message).toContain(`${y} is down or lacks committed entries`);
    const later = outcomeOf(leader.node.changeMembership({ remove: [x] }, { timeoutMs: 20_000 }));
    await cluster.advance(1_000);
    expect(later.state).toBe("pending");
    await cluster.start(y);
    await cluster.until(() => later.state === "resolved");
    expect(voters(leader)).toEqual([leader.id, y].sort());
  });

  test("a server at a wrong address never becomes a voter", async () => {
    await open();
    const wrong = outcomeOf(
      leader.node.changeMembership({ add: { d: "mistyped:1" }, promote: ["d"] }, { timeoutMs: 2_000 }),
    );
    await cluster.until(() => wrong.state !== "pending");
    expect(wrong.error).toMatchObject({ name: "MembershipChangeError", outcome: "indeterminate" });
    await cluster.advance(5_000);
    expect(voters(leader)).toEqual(["a", "b", "c"]);
    await leader.node.changeMembership({ remove: ["d"] });
    await leader.node.propose("x");
  });

  test("a malformed change is refused and disturbs no node", async () => {
    await open();
    for (const change of [null, { add: null }, { voters: "a" }, { add: { d: { address: "d", priority: NaN } } }]) {
      await expect(leader.node.changeMembership(change as never)).rejects.toMatchObject({
        name: "MembershipChangeError",
        outcome: "refused",
      });
    }
    await expect(leader.node.propose("x")).resolves.toMatchObject({ value: 1 });
  });

  test("a follower forwards a change; a node without a leader rejects with NotLeaderError, a node that does not run with StoppedError", async () => {
    await open();
    const follower = defined(cluster.others(leader)[0]);
    const answer = await follower.node.changeMembership({ add: { d: "d:1" } });
    const { committed, committedIndex } = leader.node.metrics.value.membership;
    expect(committed.learners).toEqual(["d"]);
    expect(answer).toEqual({ index: committedIndex, configuration: committed });
    cluster.network.isolate(follower.id);
    await cluster.until(() => follower.node.metrics.value.leaderId === null);
    await expect(follower.node.changeMembership({})).rejects.toMatchObject({ name: "NotLeaderError", leaderId: null });
    const idle = cluster.create(follower.id);
    await expect(idle.node.changeMembership({})).rejects.toMatchObject({ name: "StoppedError", state: "not started" });
    cluster.runs.pop();
  });

  test("a time limit and a signal end the call and leave no timer", async () => {
    await open();
    const [x, y] = cluster.others(leader).map(({ id }) => id);
    cluster.network.isolate(leader.id);
    const limited = outcomeOf(leader.node.changeMembership({ demote: [defined(x)] }, { timeoutMs: 50, force: true }));
    await cluster.advance(50);
    expect(limited).toMatchObject({
      state: "rejected",
      error: {
        name: "MembershipChangeError",
        outcome: "indeterminate",
        reason: "it was not completed in time",
      },
    });
    const abort = new AbortController();
    const aborted = outcomeOf(leader.node.changeMembership({ demote: [defined(y)] }, { signal: abort.signal }));
    abort.abort(new Error("enough"));
    await cluster.settle();
    expect(aborted).toMatchObject({ state: "rejected", error: { message: "enough" } });
    await expect(leader.node.changeMembership({}, { signal: abort.signal })).rejects.toThrow("enough");
    await expect(leader.node.changeMembership({}, { timeoutMs: 0 })).rejects.toMatchObject({ name: "ConfigError" });
    cluster.network.heal();
    await cluster.advance(2_000);
    expect(cluster.clock.pendingTimers).toBeLessThan(10);
  });

  test("a change is indeterminate if its leader is deposed or stops", async () => {
    await open({ drainTimeoutMs: 0 });
    const [x] = cluster.others(leader).map(({ id }) => id);
    cluster.network.isolate(leader.id);
    const open1 = outcomeOf(leader.node.changeMembership({ demote: [defined(x)] }, { force: true }));
    await cluster.until(() => open1.state !== "pending");
    expect(open1.error).toMatchObject({
      name: "MembershipChangeError",
      outcome: "indeterminate",
      reason: "the leader lost its leadership before the change was committed",
    });
    cluster.network.heal();
    const next = await cluster.leader();
    cluster.network.isolate(next.id);
    const open2 = outcomeOf(next.node.changeMembership({}));
    await cluster.settle();
    await next.node.stop();
    expect(open2).toMatchObject({
      state: "rejected",
      error: { name: "MembershipChangeError", outcome: "indeterminate", reason: "the node stopped" },
    });
  });

  test("S33 a leader can remove itself: another node leads at once, and the removed node starts no election", async () => {
    await open();
    await leader.node.propose("x");
    const begun = cluster.clock.now();
    const { configuration } = await leader.node.changeMembership({ remove: [leader.id] });
    expect(configuration.voters).toEqual(cluster.others(leader).map(({ id }) => id));
    const next = await cluster.leader(configuration.voters);
    expect(cluster.clock.now() - begun).toBeLessThan(100);
    await next.node.propose("y");
    await cluster.advance(10_000);
    expect(next.node.metrics.value).toMatchObject({ leadership: { established: true } });
    expect(leader.node.metrics.value).toMatchObject({ role: "learner", leadership: null });
    expect(cluster.eventsOf(leader.id, "LeadershipLost").at(-1)).toMatchObject({ reason: "removed" });
    await leader.node.stop();
  });

  test("a crashed node can be removed, and its id can be used again by a node with an empty store", async () => {
    await open();
    const dead = defined(cluster.others(leader)[0]).id;
    cluster.crash(dead);
    await leader.node.propose("x");
    await leader.node.changeMembership({ remove: [dead] });
    const again = await cluster.join(dead, { peers: undefined as never });
    await leader.node.changeMembership({ add: { [dead]: `${dead}:2` } });
    await cluster.until(() => again.machine.words.length === 1 && voters(again).includes(dead));
    expect(leader.node.metrics.value.membership.effective.nodes[dead]?.address).toBe(`${dead}:2`);
  });

  long(test)(
    "S41 no acknowledged command is lost if every node of the cluster is replaced under load, one node with each call",
    async () => {
      await open({ snapshotPolicy: { entries: 40, keepEntries: 5 } });
      const acknowledged: string[] = [];
      let isLoading = true;
      let next = 0;
      const load = async (): Promise<void> => {
        while (isLoading) {
          const word = `w${next++}`;
          const { node } = defined(
            cluster.runs.find((run) => run.isAlive && run.node.metrics.value.leadership !== null) ?? leader,
          );
          await node.propose(word, { timeoutMs: 2_000 }).then(
            () => acknowledged.push(word),
            () => undefined,
          );
          await new Promise<void>((resolve) => void cluster.clock.schedule(5, resolve));
        }
      };
      const loads = [load(), load(), load()];
      const founders = ["a", "b", "c"];
      for (const [i, id] of ["d", "e", "f"].entries()) {
        await cluster.join(id);
        const members = [...founders.slice(i), ...["d", "e", "f"].slice(0, i)];
        const { node } = await cluster.leader(members);
        const replaced = outcomeOf(
          node.changeMembership({ add: { [id]: `${id}:1` }, promote: [id], remove: [defined(founders[i])] }),
        );
        await cluster.until(() => replaced.state !== "pending", `the change that adds ${id}`);
        expect(replaced.error).toBeNull();
        await cluster.advance(500);
        cluster.crash(defined(founders[i]));
      }
      await cluster.advance(1_000);
      isLoading = false;
      await cluster.advance(3_000);
      await Promise.all(loads);
      const last = await cluster.leader(["d", "e", "f"]);
      await last.node.propose("last");
      await cluster.advance(500);
      expect(acknowledged.length).toBeGreaterThan(100);
      for (const id of ["d", "e", "f"]) {
        const { words } = cluster.run(id).machine;
        expect(words).toEqual(last.machine.words);
        expect(acknowledged.filter((word) => !words.includes(word))).toEqual([]);
        expect(new Set(words).size).toBe(words.length);
      }
      expect(voters(last)).toEqual(["d", "e", "f"]);
    },
  );
});
