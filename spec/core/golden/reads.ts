import { HEARTBEAT_MS, MIN_TIMEOUT_MS } from "../../support/core-cluster.js";
import { members } from "../../support/core-membership.js";
import { LED_BY_A, script, type Script } from "./script.js";

export const READS: readonly Script[] = [
  script(
    "S50-no-read-before-own-commit",
    "A new leader answers no linearizable read before it has committed an entry of its term (§8, thesis §6.4).",
    {
      given: (s) => {
        s.isCut = (_from, _to, type) => type === "append";
        s.ledBy("a");
        s.isCut = () => false;
      },
      showRounds: true,
    },
    (s) => {
      s.read("a", 1);
      s.read("a", 2, true);
      s.timeout("a");
      s.lose({ to: "c" });
      s.settle();
    },
  ),

  script(
    "S51-rounds",
    "Only current voters confirm a read. Each round of heartbeats has its own number, so a late or duplicated reply can’t confirm a newer read (thesis §6.4).",
    { configuration: members("abc", "d"), ids: ["a", "b", "c", "d"], given: (s) => s.ledBy("a"), showRounds: true },
    (s) => {
      s.read("a", 1);
      s.deliver({ to: "d" });
      s.deliver({ from: "d" });
      s.say(
        "three replies confirm nothing: the learner’s, a late reply to an older round, and a reply to a round that never began",
      );
      s.inject("b", "a", { type: "heartbeatReply", term: 2, round: 1, willing: true, promiseMs: 100 });
      s.inject("b", "a", { type: "heartbeatReply", term: 2, round: 99, willing: true, promiseMs: 100 });
      s.say("a read that arrives during a round waits for the next round");
      s.read("a", 2);
      s.deliver({ to: "b" });
      s.deliver({ from: "b" });
      s.lose({ to: "c" });
      s.lose({ to: "d" });
      s.deliver({ to: "b" });
      s.deliver({ from: "b" });
    },
  ),

  script(
    "S52-deposed-leader",
    "A deposed leader that doesn’t know of its successor yet serves no linearizable read (§8).",
    {
      given: (s) => {
        s.ledBy("a");
        s.firstToTimeOut("b");
      },
    },
    (s) => {
      s.cut("a");
      s.wait(MIN_TIMEOUT_MS - 1);
      s.read("a", 1);
      s.lose({ from: "a" });
      s.silently(() => {
        s.step("b", { type: "campaign" });
        s.wait(1);
        s.step("b", { type: "campaign" });
        s.settle();
      }, "b and c elect b");
      s.heal();
      s.silently(() => s.take());
      s.timeout("b");
      s.deliver({ to: "a" });
    },
  ),

  script(
    "S53-lease",
    "A leader refuses lease reads as soon as its lease may have expired. It uses the monotonic clock, with a margin for drift (thesis §6.4.1).",
    {
      options: { leaseDriftMargin: 0.2 },
      given: (s) => {
        s.ledBy("a");
        s.runFor(HEARTBEAT_MS);
        s.wait((s.status("a").leadership?.lastQuorumAckAt ?? NaN) - s.now);
      },
      showRounds: true,
    },
    (s) => {
      s.cut("a");
      s.wait(0.8 * MIN_TIMEOUT_MS - 1);
      s.read("a", 1, true);
      s.wait(1);
      s.read("a", 2, true);
      s.heal();
      s.say("read 2 waits for a round of heartbeats, which also renews the lease");
      s.deliver({ to: "b" });
      s.deliver({ from: "b" });
      s.read("a", 3, true);
    },
  ),

  script(
    "S53-lease-and-transfer",
    "No read uses the lease once TimeoutNow is sent. If the transfer fails, the leader gets a lease in a new term.",
    { ...LED_BY_A, showRounds: true },
    (s) => {
      s.transfer("a", "b", 10);
      const delayed = s.take({ type: "timeoutNow" });
      s.read("a", 1, true);
      s.lose({ to: "c" });
      s.settle();
      s.wait(10);
      s.tick("a");
      s.settle();
      s.read("a", 2, true);
      s.say("the delayed TimeoutNow arrives");
      s.lose();
      for (const { message } of delayed) s.inject("a", "b", message);
    },
  ),

  script(
    "S54-bridge",
    "If the leader of five nodes reaches only one follower, no heartbeat, append or read renews its lease.",
    {
      ids: ["a", "b", "c", "d", "e"],
      given: (s) => {
        s.ledBy("a");
        s.runFor(HEARTBEAT_MS);
      },
      showRounds: true,
    },
    (s) => {
      s.cut("a", "b");
      s.propose("a", "x");
      s.deliver({ to: "b" });
      s.persist("b");
      s.wait(0.9 * MIN_TIMEOUT_MS);
      s.read("a", 1, true);
      s.deliver();
      s.deliver({ to: "a" });
      s.wait(0.1 * MIN_TIMEOUT_MS);
      s.tick("a");
    },
  ),
];
