import type { Append } from "../../../lib/core/messages.js";
import { entryOf, HEARTBEAT_MS, MIN_TIMEOUT_MS } from "../../support/core-cluster.js";
import { LED_BY_A, script, type Script } from "./script.js";
import type { Story } from "./story.js";

const append = (term: number, fields: Partial<Append>): Append => ({
  type: "append",
  term,
  round: 1,
  previous: { index: 1, term: 1 },
  commit: 0,
  entries: [],
  ...fields,
});

/** Replicates the leader's log to one follower. All messages to the other followers stay in flight. */
function bringTo(story: Story, leader: string, follower: string): void {
  for (let steps = 0; steps < 20; steps += 1) {
    const sent = story.deliver({ from: leader, to: follower });
    story.persist(follower);
    const answered = story.deliver({ from: follower, to: leader });
    const reads = story.node(leader).answerLogReads();
    if (reads.length > 0) story.step(leader, ...reads);
    if (sent + answered + reads.length === 0) return;
  }
}

export const REPLICATION: readonly Script[] = [
  script(
    "S16-figure-7",
    "Figure 7: every diverging log converges to the leader’s (§5.3). The transcript shows d, which has entries of one extra term, and f, which has entries of two.",
    {
      ids: ["l", "a", "b", "c", "d", "e", "f"],
      logs: {
        l: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6],
        a: [1, 1, 1, 4, 4, 5, 5, 6, 6],
        b: [1, 1, 1, 4],
        c: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
        d: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
        e: [1, 1, 1, 4, 4, 4, 4],
        f: [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
      },
      terms: { l: 7, a: 7, b: 7, c: 7, d: 7, e: 7, f: 7 },
      given: (s) => {
        s.isCut = (_from, _to, type) => type === "append";
        s.ledBy("l");
        s.isCut = () => false;
        s.timeout("l");
      },
    },
    (s) => {
      for (const id of ["d", "f"]) bringTo(s, "l", id);
      s.rest("the logs of the other followers converge, too");
      s.silently(() => s.runFor(2 * HEARTBEAT_MS));
    },
  ),

  script(
    "S17-figure-8",
    "Figure 8: an entry of an old term is committed only through an entry of the current term (§5.4.2).",
    {
      ids: ["s1", "s2", "s3", "s4", "s5"],
      logs: { s1: [1, 2], s2: [1, 2], s3: [1], s4: [1], s5: [1, 3] },
      terms: { s1: 3, s2: 3, s3: 3, s4: 3, s5: 3 },
      options: { maxAppendBytes: 1 },
      given: (s) => {
        s.isCut = (_from, _to, type) => type === "append";
        s.ledBy("s1");
        s.isCut = (from, to) => from === "s5" || to === "s5";
        s.timeout("s1");
      },
    },
    (s) => {
      for (const id of ["s2", "s3"]) s.slowDisks.add(id);
      s.say("s3 writes 2² to its disk, so a majority has it. 3⁴ stays in memory");
      for (let steps = 0; s.status("s3").persisted.index < 2 && steps < 10; steps += 1) {
        s.deliver({ to: "s3" });
        if (s.status("s3").lastLog.index === 2) s.persist("s3");
        s.deliver({ from: "s3" });
        const reads = s.node("s1").answerLogReads();
        if (reads.length > 0) s.step("s1", ...reads);
      }
      s.deliver({ from: "s1", to: "s2" });
      s.deliver({ from: "s2" });
      s.deliver({ from: "s1", to: "s3" });
      s.say(
        "(c) 2² is on s1, s2 and s3. They are a majority, but 2² is not committed, because s5 could still replace it, as in (d)",
      );
      s.picture();
      s.say("(e) once a majority has 3⁴, an entry of the current term, both entries are committed");
      for (const id of ["s2", "s3"]) s.persist(id);
      s.deliver({ to: "s1" });
    },
  ),

  script(
    "S18-backtracking",
    "When logs conflict, the leader skips whole terms (§5.3).",
    {
      logs: { a: [1, 3, 3, 3, 5, 5, 5], b: [1, 3, 3, 3, 5, 5, 5], c: [1, 2, 2, 2, 4, 4, 4] },
      terms: { a: 5, b: 5, c: 5 },
      given: (s) => {
        s.isCut = (_from, _to, type) => type === "append";
        s.ledBy("a");
        s.isCut = () => false;
        s.timeout("a");
      },
    },
    (s) => bringTo(s, "a", "c"),
  ),

  script(
    "S19-late-replies",
    "A duplicated, reordered or late reply never reduces matched, and never sets next to matched or below.",
    { ...LED_BY_A, showProgress: true },
    (s) => {
      s.propose("a", "x");
      s.propose("a", "y");
      s.deliver({ to: "b" });
      s.persist("b", 1);
      s.persist("b");
      const [first, second] = s.take({ from: "b" });
      s.say(
        "the two acknowledgements arrive in the wrong order, then one of them arrives again, then a late rejection arrives",
      );
      for (const reply of [second, first, second]) if (reply !== undefined) s.inject("b", "a", reply.message);
      s.inject("b", "a", { type: "appendRejected", term: 2, round: 1, rejected: 2, hint: { index: 1, term: 1 } });
      s.say("an acknowledgement of entries that were never sent");
      s.inject("b", "a", { type: "appendReply", term: 2, round: 1, matched: 99, willing: true, promiseMs: 100 });
    },
  ),

  script(
    "S20-a-b-a",
    "When a write becomes durable after the term has changed, the node acknowledges nothing. If the entries were replaced in the meantime, the new entries don’t count as durable.",
    {},
    (s) => {
      s.inject("a", "b", append(2, { entries: [entryOf(2, 2), entryOf(3, 2)] }));
      s.inject("c", "b", append(3, { entries: [entryOf(2, 3)] }));
      s.inject("a", "b", append(4, { entries: [entryOf(2, 4), entryOf(3, 4), entryOf(4, 4)] }));
      for (let writes = 0; writes < 3; writes += 1) {
        s.persist("b", 1);
        s.picture();
      }
    },
  ),

  script(
    "S21-rejected-append",
    "A rejected append from the current leader still restarts the election timer.",
    {},
    (s) => {
      s.wait(MIN_TIMEOUT_MS - 1);
      s.inject("a", "b", append(1, { previous: { index: 5, term: 1 } }));
      s.say("without the restart, the election timer would have expired by now");
      s.wait(MIN_TIMEOUT_MS - 1);
      s.tick("b");
    },
  ),

  script(
    "S22-heartbeat-commit",
    "The commit index in a heartbeat is at most the smaller of matched and the leader’s commit index.",
    { ...LED_BY_A, showRounds: true },
    (s) => {
      s.cut("c");
      s.propose("a", "x");
      s.settle();
      s.timeout("a");
      s.say("a heartbeat with a commit index beyond c’s log is refused");
      s.inject("a", "c", { type: "heartbeat", term: 2, round: 99, commit: 50 });
    },
  ),

  script(
    "S23-window",
    "When the window of messages in flight is full, sending pauses; after a loss it resumes.",
    { ...LED_BY_A, options: { maxInflightMessages: 2 }, showRounds: true, showProgress: true },
    (s) => {
      for (const command of ["x", "y", "z"]) s.propose("a", command);
      s.persist("a");
      s.lose({ to: "c" });
      s.deliver({ to: "b" });
      s.persist("b");
      s.deliver();
      s.lose({ to: "c" });
      s.silently(() => {
        s.deliver();
        s.persist("b");
        s.deliver();
        s.lose({ to: "c" });
      }, "b has all entries, c has none of the new ones");
      s.cut("b");
      for (let rounds = 0; rounds < 2; rounds += 1) {
        s.timeout("a");
        s.deliver({ to: "c" });
        s.deliver({ from: "c" });
      }
      s.deliver({ to: "c" });
      s.deliver({ from: "c" });
      bringTo(s, "a", "c");
    },
  ),

  script(
    "S23-idle-probe",
    "An idle follower that has caught up returns from probing to pipelining with the next reply to a heartbeat.",
    { ...LED_BY_A, showRounds: true },
    (s) => {
      s.step("a", { type: "connection", peer: "b", up: false, error: "reset" });
      s.timeout("a");
      s.lose({ to: "c" });
      s.settle();
    },
  ),

  script(
    "S25-slow-leader-disk",
    "If the leader’s disk is slow, entries are committed by the followers’ acknowledgements (thesis §10.2.1).",
    LED_BY_A,
    (s) => {
      s.slowDisks.add("a");
      s.propose("a", "x");
      s.settle();
      s.picture();
      s.persist("a");
    },
  ),

  script(
    "S26-uncommitted-bytes",
    "At the limit of uncommitted bytes, proposals are refused with an overload error, and accepted again after a commit. If there are no uncommitted entries, a single proposal above the limit is accepted.",
    { ...LED_BY_A, options: { maxUncommittedBytes: 100 } },
    (s) => {
      s.propose("a", "x", "y", "z", "w");
      s.propose("a", "v");
      s.rest("the accepted commands are committed");
      s.propose("a", "v");
      s.rest("v is committed, too");
      s.propose("a", "v".repeat(1000), "w");
      s.say("a follower accepts no proposals");
      s.propose("b", "x");
    },
  ),

  script("S27-late-commit", "A follower learns the commit index one heartbeat late at most.", LED_BY_A, (s) => {
    s.propose("a", "x");
    s.deliver();
    for (const id of ["a", "b", "c"]) s.persist(id);
    s.deliver({ from: "b" });
    s.lose();
    s.say("the message with the new commit index is lost; the next heartbeat has it again");
    s.timeout("a");
    s.deliver();
  }),
];
