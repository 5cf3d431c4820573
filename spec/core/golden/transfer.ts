import { LED_BY_A, script, type Script } from "./script.js";
import type { Story } from "./story.js";

/** `a` leads. `c` has a higher priority, but lacks the newest entries. */
function preferC(story: Story): void {
  story.ledBy("a");
  story.cut("c");
  story.change("a", 1, { voters: ["a", "b", "c"], nodes: { c: { address: "c:1", priority: 5 } } });
  story.settle();
}

export const TRANSFER: readonly Script[] = [
  script(
    "S15-priority",
    "A voter with a higher priority takes leadership when its log allows it, never with a shorter log.",
    { given: preferC },
    (s) => {
      s.say("c has a higher priority than a, but lacks 3²");
      s.timeout("a");
      s.settle();
      s.heal();
      for (let ticks = 0; ticks < 12; ticks += 1) {
        s.timeout("a");
        s.lose({ to: "b" });
        if (s.sent("timeoutNow").length > 0) break;
        s.deliver({ to: "c" });
        s.persist("c");
        s.deliver({ from: "c" });
      }
      s.deliver({ type: "timeoutNow" });
    },
  ),

  script(
    "S40-transferee-removed",
    "Removing or demoting the target of a transfer aborts the transfer.",
    LED_BY_A,
    (s) => {
      s.cut("c");
      s.propose("a", "x");
      s.lose();
      s.transfer("a", "c");
      s.propose("a", "y");
      s.forceChange("a", 1, { remove: ["c"] });
      s.propose("a", "y");
    },
  ),

  script("S56-transfer-at-once", "A transfer to an up-to-date follower is immediate (thesis §3.10).", LED_BY_A, (s) => {
    s.transfer("a", "b");
    s.deliver();
    s.persist("b");
    s.deliver();
    for (const id of ["a", "c"]) s.persist(id);
    s.deliver();
    s.deliver({ to: "a", type: "heartbeat" });
  }),

  script(
    "S56-transfer-waits",
    "A transfer to a follower that lags waits. After a timeout, the leader accepts proposals again.",
    LED_BY_A,
    (s) => {
      s.slowDisks.add("b");
      s.propose("a", "x");
      s.transfer("a", "b", 10);
      s.settle();
      s.say("b has 3² in memory, but not on disk. So a doesn’t send TimeoutNow yet");
      s.propose("a", "y");
      s.wait(10);
      s.tick("a");
      s.propose("a", "y");
    },
  ),

  script(
    "S57-timeout-now-deferred",
    "While appends to the target are in flight, the leader doesn’t send TimeoutNow.",
    LED_BY_A,
    (s) => {
      s.propose("a", "x");
      s.transfer("a", "b");
      s.deliver();
      for (const id of ["a", "c"]) s.persist(id);
      s.deliver();
      s.persist("b");
      s.deliver({ from: "b" });
    },
  ),

  script(
    "S57-timeout-now-ignored",
    "A node ignores a TimeoutNow of another term or from another node than its leader. It also ignores one while its elections are paused.",
    LED_BY_A,
    (s) => {
      s.inject("a", "b", { type: "timeoutNow", term: 1 });
      s.inject("a", "b", { type: "timeoutNow", term: 3 });
      s.inject("c", "b", { type: "timeoutNow", term: 2 });
      s.step("b", { type: "pauseElections", paused: true });
      s.inject("a", "b", { type: "timeoutNow", term: 2 });
    },
  ),
];
