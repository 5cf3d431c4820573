import type { VoteRequest } from "../../../lib/core/messages.js";
import { HEARTBEAT_MS, MAX_TIMEOUT_MS, MIN_TIMEOUT_MS } from "../../support/core-cluster.js";
import { members } from "../../support/core-membership.js";
import { LED_BY_A, script, type Script } from "./script.js";
import type { Story } from "./story.js";

const vote = (term: number, transfer = false): VoteRequest => ({
  type: "voteRequest",
  term,
  lastLog: { index: 9, term: term - 1 },
  transfer,
});

/** Makes `a` the leader, and `id` the follower whose election timer expires first. */
const firstToTimeOut =
  (id: string) =>
  (story: Story): void => {
    story.ledBy("a");
    story.firstToTimeOut(id);
  };

/** Removes `c` from the cluster while `c` is cut off, raises the term of `c` to 9, and connects it again. */
function withoutC(story: Story): void {
  story.ledBy("a");
  story.cut("c");
  story.change("a", 1, { remove: ["c"] });
  story.settle();
  story.inject("b", "c", { type: "voteReply", term: 9, granted: false });
  story.settle();
  story.heal();
}

/** Moves the clock to `ms` after the leader's last contact with a quorum. */
function sinceQuorum(story: Story, ms: number): void {
  const since = story.status("a").leadership?.lastQuorumAckAt ?? story.now;
  story.wait(since + ms - story.now);
}

export const ELECTIONS: readonly Script[] = [
  script("S1-three-nodes", "Three nodes elect exactly one leader (§5.2).", {}, (s) => {
    s.timeout("a");
    s.settle();
  }),

  script(
    "S1-single-node",
    "A single node elects itself. It applies an entry only once the entry is durable.",
    { ids: ["a"] },
    (s) => {
      s.persist("a");
      s.propose("a", "x");
      s.persist("a", 1);
      s.persist("a");
      s.apply("a");
      s.apply("a");
    },
  ),

  script(
    "S2-stale-log",
    "A candidate with a stale log never wins (§5.4.1).",
    { logs: { a: [1], b: [1, 1], c: [1, 1] } },
    (s) => {
      s.timeout("a");
      s.settle();
      s.say("without pre-vote, a would now send this vote request");
      s.inject("a", "b", { ...vote(2), lastLog: s.status("a").lastLog });
      s.persist("b");
      s.deliver({ to: "a" });
    },
  ),

  script(
    "S2-only-persisted",
    "In an election, only persisted entries count, also when a candidate votes for itself.",
    { ...LED_BY_A, options: { seed: 4 } },
    (s) => {
      s.propose("a", "x");
      s.deliver({ type: "append" });
      s.say(
        "a is cut off, and 3² is on no disk. b campaigns with 2² as its last entry. c supports b, although c has 3² in memory",
      );
      s.cut("a");
      s.timeout("b");
      s.deliver();
      s.deliver({ to: "b" });
      s.say("b’s vote for itself counts once this vote and all earlier writes are durable");
      s.persist("b");
      s.deliver();
      s.persist("c");
      s.deliver({ to: "b" });
    },
  ),

  script(
    "S3-vote-durable-before-reply",
    "Term and vote are durable together before any reply leaves. A crash never allows two votes in one term (§5.1, figure 2).",
    {},
    (s) => {
      s.inject("a", "b", vote(2));
      s.restart("b");
      s.say("b lost its vote for a, but never sent it to a. So b may vote for c");
      s.inject("c", "b", vote(2));
      s.persist("b");
      s.restart("b");
      s.say("b had sent its vote for c. So b must not vote for a in the same term");
      s.wait(MIN_TIMEOUT_MS);
      s.inject("a", "b", vote(2));
    },
  ),

  script(
    "S4-partitioned-node-returns",
    "Pre-vote: a partitioned node that returns does not raise the cluster’s term (thesis §9.6).",
    LED_BY_A,
    (s) => {
      s.cut("c");
      s.runFor(300);
      s.heal();
      s.step("c", { type: "campaign" });
      s.settle();
      s.runFor(HEARTBEAT_MS);
    },
  ),

  script(
    "S4-own-stale-vote",
    "Pre-vote: earlier votes for the lost leader don’t block the next election. A new pre-candidate forgets its leader.",
    { given: firstToTimeOut("b") },
    (s) => {
      s.cut("a");
      s.timeout("b");
      s.deliver();
      s.deliver();
      s.persist("b");
      s.deliver();
      s.persist("c");
      s.deliver();
      s.rest("b’s no-op is committed");
    },
  ),

  script(
    "S5-lower-term-pre-vote",
    "A pre-vote request of a lower term gets a rejection. Without a reply, the election could deadlock.",
    { logs: { a: [1, 1], b: [1], c: [1] }, terms: { a: 1, b: 5, c: 1 } },
    (s) => {
      s.cut("c");
      s.timeout("a");
      s.settle();
      s.say("a has learned the higher term from the rejection, and campaigns again");
      s.step("a", { type: "campaign" });
      s.deliver();
      s.deliver();
      s.persist("a");
      s.deliver();
      s.persist("b");
      s.deliver();
      s.rest("a’s log is replicated to b and committed");
    },
  ),

  script(
    "S6-check-quorum",
    "Check-quorum: a leader without a quorum steps down within one election timeout and refuses lease reads from then on (thesis §6.2).",
    {
      given: (s) => {
        s.ledBy("a");
        s.runFor(HEARTBEAT_MS);
      },
    },
    (s) => {
      s.cut("a");
      sinceQuorum(s, 0.9 * MIN_TIMEOUT_MS - 1);
      s.read("a", 1, true);
      s.wait(1);
      s.read("a", 2, true);
      sinceQuorum(s, MIN_TIMEOUT_MS);
      s.read("a", 3, true);
    },
  ),

  script(
    "S7-stickiness",
    "A follower that hears from a live leader refuses votes, except for a transfer of leadership (thesis §4.2.3).",
    LED_BY_A,
    (s) => {
      s.inject("c", "b", vote(3));
      s.inject("c", "b", vote(3, true));
      s.persist("b");
    },
  ),

  script(
    "S8-quorum-lost-its-leader",
    "If a quorum of nodes has lost the leader, they can elect another leader, even while the old leader still reaches a minority.",
    { ids: ["a", "b", "c", "d", "e"], given: firstToTimeOut("c") },
    (s) => {
      s.cut("a", "b");
      s.timeout("c");
      s.deliver();
      s.deliver();
      s.persist("c");
      s.deliver();
      for (const id of ["d", "e"]) s.persist(id);
      s.deliver();
      s.rest("c’s no-op is committed");
      s.heal();
      s.timeout("c");
      s.deliver({ to: "a" });
    },
  ),

  script(
    "S9-removed-voter",
    "A removed, partitioned voter that returns with a higher term does not disrupt the cluster (thesis §4.2.3).",
    { given: withoutC },
    (s) => {
      s.runFor(200);
      s.say("without pre-vote, c would now send this vote request");
      s.inject("c", "b", { ...vote(10), lastLog: s.status("c").lastLog });
      s.deliver();
    },
  ),

  script(
    "S10-learner-with-higher-term",
    "A server that returns as a learner with a higher term causes a single election.",
    {
      ids: ["a", "b", "c", "d"],
      configuration: members("abc", "d"),
      terms: { d: 50 },
      given: (s) => {
        s.cut("d");
        s.ledBy("a");
        s.heal();
      },
    },
    (s) => {
      s.timeout("a");
      s.lose({ to: "b" });
      s.lose({ to: "c" });
      s.deliver();
      s.deliver();
      s.persist("a");
      s.silently(
        () => s.runFor(10 * MAX_TIMEOUT_MS),
        "the cluster elects a leader in a term above the learner’s, and keeps this leader",
      );
    },
  ),

  script(
    "S11-learner-votes",
    "A promoted learner votes even before it knows of its promotion. A voter also votes for a candidate that is missing in the voter’s own configuration.",
    { configuration: members("ac", "b") },
    (s) => {
      s.inject("z", "b", vote(2));
      s.persist("b");
      s.say("the learner b does not campaign");
      s.timeout("b");
    },
  ),

  script(
    "S13-split-vote",
    "Two candidates split the vote in one term. Randomised timeouts resolve this within a few rounds (§5.2).",
    { ids: ["a", "b", "c", "d"] },
    (s) => {
      s.timeout("a");
      s.timeout("b");
      s.silently(() => {
        for (const to of ["c", "d"]) s.deliver({ to });
        s.deliver({ type: "preVoteReply" });
        s.take();
      }, "c and d grant the pre-votes of both a and b");
      for (const id of ["a", "b"]) s.persist(id);
      s.deliver({ from: "a", to: "c" });
      s.deliver({ from: "b", to: "d" });
      for (const id of ["c", "d"]) s.persist(id);
      s.deliver();
      s.deliver();
      s.silently(
        () => s.runFor(4 * MAX_TIMEOUT_MS),
        "each candidate had two of four votes; after new random timeouts, one node wins a later election",
      );
    },
  ),

  script(
    "S14-long-pause",
    "After a long pause of the process, a follower waits for a fresh election timeout, and a leader checks its lease before it serves.",
    LED_BY_A,
    (s) => {
      s.wait(10_000);
      s.tick("b");
      s.read("a", 1, true);
      s.deliver({ to: "c" });
      s.deliver({ from: "c" });
      s.say("a follower campaigns if it hears nothing for another whole election timeout");
      s.cut("b");
      s.timeout("b");
    },
  ),
];
