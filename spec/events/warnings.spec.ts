import { Random } from "../../lib/core/random.js";
import { Warnings } from "../../lib/events/warnings.js";
import { createRaftNode, MemoryNetwork, MemoryStorage, type RaftEvent, replicatedMachine } from "../../lib/index.js";
import { body } from "../support/events.js";
import { FakeNode } from "../support/fake-node.js";
import { catchWarnings } from "../support/warnings.js";

function watched() {
  const node = new FakeNode();
  const [printed, events] = [[] as unknown[], [] as RaftEvent[]];
  node.events.subscribe({ next: (event) => events.push(event), error: () => undefined });
  return { node, printed, events, warnings: new Warnings(node, (_code, text) => printed.push(text)) };
}

test("a warning is printed when its event is published, with the text that the event must not have", async () => {
  const { node, warnings, printed, events } = watched();
  node.turn(body("NodeStarted"));
  warnings.warn("RXRAFT_LIKELY_BUG", ["a bug", "at secret.js"], "a bug");
  expect(printed).toEqual([]);
  await Promise.resolve();
  expect(printed).toEqual([["a bug", "at secret.js"]]);
  expect(events.at(-1)).toMatchObject({ type: "WarningRaised", code: "RXRAFT_LIKELY_BUG", message: "a bug" });
});

test("each warning is printed once, wherever in the life of its node it is raised", async () => {
  for (let seed = 1; seed <= 300; seed += 1) {
    const random = new Random(seed);
    const { node, warnings, printed, events } = watched();
    const raised: string[] = [];
    const act = async (isRunning: boolean) => {
      while (random.next() < 0.7) {
        const message = `warning ${Math.floor(random.next() * 4)}`; // texts repeat
        raised.push(message);
        if (random.next() < 0.5) warnings.warn("RXRAFT_SLOW_QUERY", message);
        else warnings.report({ type: "InitialIgnored", message });
        if (random.next() < 0.3) await Promise.resolve();
        if (isRunning && random.next() < 0.3) node.turn(body("EventLoopStalled"));
      }
    };
    await act(false);
    const early = raised.length;
    expect(printed).toEqual(raised); // the start may hang
    const starts = random.next() < 0.6;
    if (starts) node.turn(body("NodeStarted"));
    await act(starts);
    if (random.next() < 0.5) node.stop();
    else node.fail(new Error("on purpose"));
    await act(false);
    await Promise.resolve();
    expect([seed, printed.sort()]).toEqual([seed, raised.sort()]);
    if (starts) expect(events[0]?.type).toBe("NodeStarted");
    if (starts) expect(events.filter((event) => "message" in event).length).toBeGreaterThanOrEqual(early);
  }
});

test("a node whose start fails has printed its warnings once", async () => {
  using warnings = catchWarnings(/RXRAFT_LITERAL_PATH/);
  const storage = Object.assign(new MemoryStorage(), { open: () => Promise.reject(new Error("no disk")) });
  const stateMachine = replicatedMachine((sum: number, by: number) => sum + by, 0);
  const transport = new MemoryNetwork().transport();
  const node = createRaftNode({ id: "a", peers: { a: "a" }, storage, transport, stateMachine });
  node.internals.warn("RXRAFT_LITERAL_PATH", "an odd path");
  await expect(node.start()).rejects.toThrow("no disk");
  expect(warnings).toHaveLength(1);
});
