import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { resolveOptions } from "../../../lib/node/engine/options.js";
import { createRaftNode, MemoryDisk, waitFor } from "../../../lib/index.js";
import { SharedCells } from "../../../lib/node/isolate/shared-cells.js";
import { Channel, type FramePort } from "../../../lib/node/isolate/channel.js";
import { BatchReader } from "../../../lib/node/isolate/frames.js";
import { backlogBounds, type Message, type ToApplication, type ToWorker } from "../../../lib/node/isolate/messages.js";
import { unpack } from "../../../lib/node/isolate/packing.js";
import { realClock } from "../../../lib/base/real-clock.js";
import { ThreadCallers } from "../../../lib/node/isolate/thread-callers.js";
import { type WorkerAdapters, WorkerNode } from "../../../lib/node/isolate/worker-node.js";
import { MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { ListMachine } from "../../support/list-machine.js";

/** One of two connected ports in the same thread. While a port is stalled, the messages to it stay in `waiting`. */
class LocalPort implements FramePort {
  other: LocalPort | null = null;
  isStalled = false;
  readonly waiting: ArrayBuffer[] = [];
  private listener: (frame: ArrayBuffer) => void = () => undefined;

  on(_event: "message", listener: (frame: ArrayBuffer) => void): void {
    this.listener = listener;
  }

  postMessage(frame: ArrayBuffer): void {
    const { other } = this;
    if (other?.isStalled === true) other.waiting.push(frame);
    else setImmediate(() => other?.listener(frame));
  }
}

describe("the node in its thread", () => {
  it("fails when too many bytes wait for the application", async () => {
    const [here, there] = [new LocalPort(), new LocalPort()];
    here.other = there;
    there.other = here;
    let hasStarted = false;
    const application = new Channel<ToApplication, ToWorker>(here, realClock, (message) => {
      if (message.type === "machine") application.post({ type: "machineDone", request: message.request, error: null });
      if (message.type === "started") hasStarted = true;
    });
    const failBytes = 300_000;
    const adapters = { storage: new MemoryStorage(), transport: new MemoryNetwork().transport(), clock: realClock };
    const options = {
      id: "a",
      peers: { a: "" },
      stateMachine: new ListMachine(),
      commandCodec: msgpackCodec<string>(),
    };
    const setup = {
      resolved: resolveOptions({ ...options, ...adapters }),
      peers: options.peers,
      bounds: { holdBytes: 1000, failBytes, hungMs: 600_000 },
      memory: new SharedCells().memory,
    };
    new WorkerNode(there, setup, adapters).start();
    await until(() => hasStarted);

    here.isStalled = true;
    const received = (): Message[] => here.waiting.flatMap(messagesOf);
    const bytes = (): number => here.waiting.reduce((sum, frame) => sum + frame.byteLength, 0);
    for (let turn = 0; turn < 10_000; turn += 1) {
      application.post({ type: "tell", order: { type: "pauseElections", paused: turn % 2 === 0 } });
      if (turn % 50 === 0) await new Promise((resolve) => setImmediate(resolve));
    }
    await until(() => received().some(({ type }) => type === "closed"));
    expect(received()).toContainEqual(
      expect.objectContaining({
        type: "ended",
        error: expect.objectContaining({
          name: "FatalError",
          cause: expect.objectContaining({ name: "OverloadedError" }) as unknown,
        }) as unknown,
      }),
    );
    expect(bytes()).toBeLessThan(failBytes);
    const events = received().flatMap((message) => (message.type === "turn" ? message.events : []));
    expect(events.at(-1)).toMatchObject({ type: "NodeStopped", reason: "fatalError" });
    application.close();
  });

  it("hands over a backlog of commands without waiting for a timer between its batches", async () => {
    const disk = new MemoryDisk();
    const options = { id: "a", peers: { a: "" }, commandCodec: msgpackCodec<string>(), maxApplyBytes: 1024 };
    const adapters = (): Pick<WorkerAdapters, "storage" | "transport"> => ({
      storage: new MemoryStorage(disk),
      transport: new MemoryNetwork().transport(),
    });
    const earlier = createRaftNode({ ...options, ...adapters(), stateMachine: new ListMachine() });
    await earlier.start();
    await waitFor(earlier, ({ role }) => role === "leader");
    await earlier.proposeBatch(Array.from({ length: 200 }, () => "x"));
    await earlier.stop();

    const [here, there] = [new LocalPort(), new LocalPort()];
    here.other = there;
    there.other = here;
    const clock = { ...realClock, schedule: () => () => undefined };
    let applied = 0;
    const started = new Promise((resolve) => {
      const application = new Channel<ToApplication, ToWorker>(here, clock, (message) => {
        if (message.type === "machine")
          application.post({ type: "machineDone", request: message.request, error: null });
        if (message.type === "started") resolve(message.error);
        if (message.type !== "apply") return;
        const count = message.runs.reduce((sum, run) => sum + run.count, 0);
        applied += count;
        application.post({ type: "applied", count, blockedMs: 0 });
      });
    });
    const resolved = resolveOptions({ ...options, ...adapters(), stateMachine: new ListMachine() });
    const setup = {
      resolved,
      peers: options.peers,
      bounds: backlogBounds(resolved.limits),
      memory: new SharedCells().memory,
    };
    new WorkerNode(there, setup, { ...adapters(), clock }).start();
    expect(await started).toBeNull();
    expect(applied).toBe(200);
  });
});

function messagesOf(frame: ArrayBuffer): Message[] {
  const reader = new BatchReader(frame, 4);
  const messages: Message[] = [];
  while (reader.hasMore) messages.push(unpack(reader));
  return messages;
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 5));
}

describe("the callers in the application's thread", () => {
  it("learn that their result is lost if the application has applied their command without knowing whose it was", () => {
    const node = { confirm: jest.fn(), refuse: jest.fn(), forget: jest.fn() };
    const callers = new ThreadCallers(7, 2, false, false, node);
    const first = { position: 0, count: 1, index: 10, term: 1 };
    const second = { ...first, position: 1, index: 11 };
    callers.handOver(first);
    callers.applied(first);
    expect(node.forget).not.toHaveBeenCalled();
    callers.applied(second);
    expect(node.refuse.mock.calls).toMatchObject([[7, 1, 1, { reason: "resultLost" }]]);
    expect(node.forget.mock.calls).toEqual([[7]]);
  });
});
