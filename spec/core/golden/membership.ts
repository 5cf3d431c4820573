import { MIN_TIMEOUT_MS } from "../../support/core-cluster.js";
import { members } from "../../support/core-membership.js";
import { LED_BY_A, script, type Script } from "./script.js";
import type { Story } from "./story.js";

const FIVE = { configuration: members("abc", "de"), ids: ["a", "b", "c", "d", "e"] };

/** `a` has begun to replace b and c by d and e. Only `a` has the joint configuration on disk. */
function replacing(story: Story): void {
  story.ledBy("a");
  story.forceChange("a", 1, { promote: ["d", "e"], remove: ["b", "c"] });
  story.persist("a");
}

/** All nodes have the joint configuration on disk, but `a` hasn't received their acknowledgements. */
function joint(story: Story): void {
  replacing(story);
  story.deliver({ type: "append" });
  for (const id of ["b", "c", "d", "e"]) story.persist(id);
}

/** The leader `a` steps down, and `id` wins the next election. */
function takeOver(story: Story, id: string): void {
  story.step("a", { type: "stepDown" });
  story.wait(MIN_TIMEOUT_MS);
  story.step(id, { type: "campaign" });
  story.settle();
}

export const MEMBERSHIP: readonly Script[] = [
  script(
    "S29-own-term-first",
    "A leader proposes no configuration before it has committed an entry of its own term (the single-server bug).",
    {
      given: (s) => {
        s.isCut = (_from, _to, type) => type === "append";
        s.ledBy("a");
        s.isCut = () => false;
      },
    },
    (s) => {
      s.forceChange("a", 1, { remove: ["c"] });
      s.say("even a forced change waits until a’s no-op is committed");
      s.timeout("a");
      s.lose({ to: "c" });
      while (s.status("a").committed.index < 2 && s.deliver({ to: "b" }) > 0) {
        s.persist("b");
        s.deliver({ from: "b" });
      }
    },
  ),

  script(
    "S30-both-majorities",
    "Joint consensus: a commit needs a majority of the old voters and a majority of the new voters. One call adds and removes any set of servers (§6).",
    { ...FIVE, given: replacing },
    (s) => {
      for (const id of ["d", "e", "b"]) {
        s.deliver({ to: id });
        s.persist(id);
        s.deliver({ from: id });
        if (id === "e")
          s.say(
            "all new voters (a, d, e) have the entry, but only a of the old voters (a, b, c), so it is not committed",
          );
      }
      s.picture();
      s.say("a majority of the new voters alone commits the final configuration");
      s.persist("a");
      s.deliver({ to: "d" });
      s.persist("d");
      s.deliver({ from: "d" });
    },
  ),

  script(
    "S30-election-while-joint",
    "Joint consensus: an election needs a majority of the old voters and a majority of the new voters.",
    {
      ...FIVE,
      given: (s) => {
        joint(s);
        s.take();
        s.wait(MIN_TIMEOUT_MS);
      },
    },
    (s) => {
      s.step("d", { type: "campaign" });
      s.deliver({ to: "e" });
      s.deliver({ from: "e" });
      s.say("d and e are a majority of the new voters (a, d, e), but neither is an old voter (a, b, c)");
      s.deliver({ to: "b" });
      s.deliver({ from: "b" });
      s.say("b is one of the three old voters, which is no majority yet");
      s.deliver({ to: "c" });
      s.deliver({ from: "c" });
    },
  ),

  script(
    "S31-leader-changes-while-joint",
    "If the leader changes during a joint configuration, the new leader ends it.",
    {
      ...FIVE,
      given: (s) => {
        joint(s);
        s.take();
        s.cut("a");
        takeOver(s, "d");
        s.heal();
      },
    },
    (s) => {
      s.say("d ended the joint configuration once its no-op was committed. Now a receives these entries");
      s.timeout("d");
      s.lose({ to: "b" });
      s.lose({ to: "c" });
      s.lose({ to: "e" });
      s.settle();
    },
  ),

  script(
    "S32-one-leave",
    "If clients propose commands while a joint configuration ends, the log still gets exactly one entry with the final configuration.",
    { ...FIVE, given: joint },
    (s) => {
      s.propose("a", "x");
      s.deliver({ from: "b" });
      s.deliver({ from: "d" });
      s.propose("a", "y");
      s.deliver({ from: "c" });
      s.deliver({ from: "e" });
      s.rest("all entries are committed");
    },
  ),

  script(
    "S33-leader-removes-itself",
    "A leader that removes itself doesn’t count itself in a majority. It replicates until the final configuration is committed, then steps down, and a successor campaigns soon (thesis §4.2.2).",
    {
      given: (s) => {
        s.ledBy("a");
        s.forceChange("a", 1, { remove: ["a"] });
        s.deliver();
        for (const id of ["a", "b", "c"]) s.persist(id);
      },
    },
    (s) => {
      s.deliver({ to: "a" });
      s.persist("a");
      s.deliver({ type: "append" });
      s.persist("b");
      s.deliver({ from: "b" });
      s.say("a and b have the final configuration, but a is no longer a voter, so b alone is no majority");
      s.persist("c");
      s.deliver({ from: "c" });
      s.deliver({ type: "timeoutNow" });
    },
  ),

  script(
    "S34-leader-lost-before-the-end",
    "If the old leader loses leadership just before the final configuration is committed, the cluster still elects a leader.",
    { ...FIVE, given: joint },
    (s) => {
      s.deliver({ to: "a" });
      s.persist("a");
      s.deliver({ to: "d", type: "append" });
      s.persist("d");
      s.lose();
      s.step("a", { type: "stepDown" });
      s.picture();
      s.say("a and d use the final configuration, the other nodes the joint one");
      s.silently(() => {
        s.cut("a");
        takeOver(s, "d");
      }, "d wins with the votes of d and e, without a");
      s.heal();
      s.rest("once d’s no-op is committed, the final configuration is committed, too");
    },
  ),

  script(
    "S35-rollback",
    "When a configuration entry is cut from the log, the previous configuration is in force again.",
    {
      ...FIVE,
      given: (s) => {
        replacing(s);
        s.deliver({ to: "d" });
        s.take();
        s.persist("d");
        s.take();
        s.cut("a", "d");
        takeOver(s, "b");
        s.heal();
      },
    },
    (s) => {
      s.timeout("b");
      s.lose({ to: "c" });
      s.lose({ to: "e" });
      s.settle();
    },
  ),

  script(
    "S37-stale-precondition",
    "If a change expects an older configuration, the change is refused, and the error has the index of the current configuration. A change that waits for an earlier change is checked when its turn comes.",
    LED_BY_A,
    (s) => {
      s.change("a", 1, { demote: ["c"] }, 7);
      s.change("a", 2, { demote: ["c"] }, 1);
      s.change("a", 3, { remove: ["b"] }, 1);
      s.cut("c");
      s.settle();
    },
  ),

  script(
    "S38-promotion",
    "A learner is promoted automatically, but only after it has caught up.",
    { ids: ["a", "b", "c", "d"], configuration: members("abc"), logs: { d: [] }, given: (s) => s.ledBy("a") },
    (s) => {
      s.change("a", 1, { add: { d: "d:1" } });
      s.persist("a");
      s.deliver({ to: "b" });
      s.persist("b");
      s.deliver({ from: "b" });
      s.lose({ to: "b" });
      s.lose({ to: "c" });
      s.cut("c", "b");
      s.settle();
      s.timeout("a");
      s.settle();
    },
  ),

  script(
    "S39-refused-changes",
    "An empty set of voters, duplicate ids and unknown nodes are refused.",
    LED_BY_A,
    (s) => {
      s.change("a", 1, { voters: [] });
      s.change("a", 2, { voters: ["a", "b", "a"] });
      s.change("a", 3, { voters: ["a", "b"], learners: ["b"] });
      s.change("a", 4, { voters: ["a", "x"] });
      s.change("a", 5, { remove: ["x"] });
      s.change("b", 6, { remove: ["c"] });
    },
  ),
];
