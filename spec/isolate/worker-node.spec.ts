import type { Committed } from "../../lib/base/ports.js";
import { msgpackCodec } from "../../lib/codec/index.js";
import { resolveOptions } from "../../lib/engine/options.js";
import { Board } from "../../lib/isolate/board.js";
import { Channel, type FramePort } from "../../lib/isolate/channel.js";
import { BatchReader } from "../../lib/isolate/frames.js";
import type { Message, ToApplication, ToWorker } from "../../lib/isolate/messages.js";
import { OwnProposal, OwnProposals } from "../../lib/isolate/own-proposals.js";
import { unpack } from "../../lib/isolate/packing.js";
import { realClock } from "../../lib/isolate/real-clock.js";
import { WorkerNode } from "../../lib/isolate/worker-node.js";
import { MemoryStorage } from "../../lib/storage/memory.js";
import { MemoryNetwork } from "../../lib/transport/memory.js";
import { ListMachine } from "../support/list-machine.js";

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
      memory: new Board().memory,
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

describe("the application's own proposals", () => {
  let ended: [number, unknown][];
  let own: OwnProposals;
  beforeEach(() => {
    ended = [];
    own = new OwnProposals((id, error) => ended.push([id, error]));
  });
  function appended(id: number, index: number, term = 1): OwnProposal {
    const proposal = new OwnProposal(id, Uint8Array.of(id), 0, 1000, own);
    proposal.markAppended(index, term);
    return proposal;
  }
  const at = (index: number, term = 1): Committed<Uint8Array> => ({ index, term, command: Uint8Array.of(index) });

  it("are sent as ids, and all other commands as bytes", () => {
    appended(1, 10);
    appended(2, 11);
    appended(3, 12, 2);
    appended(4, 14, 2);
    appended(7, 15, 2);
    expect(own.runsOf([at(10), at(11), at(12, 2), at(13, 2), at(14, 2), at(15, 2)])).toEqual([
      { index: 10, term: 1, id: 1, count: 2 },
      { index: 12, term: 2, id: 3, count: 1 },
      at(13, 2),
      { index: 14, term: 2, id: 4, count: 1 },
      { index: 15, term: 2, id: 7, count: 1 },
    ]);
  });

  it("are not confused with the command of another term at the same index", () => {
    appended(1, 10, 1);
    appended(2, 11, 1);
    appended(3, 10, 2);
    expect(own.runsOf([at(10, 1), at(11, 3)])).toEqual([{ index: 10, term: 1, id: 1, count: 1 }, at(11, 3)]);
  });

  it("are sent as bytes after they have ended, and end only once", () => {
    const proposal = appended(1, 10);
    const error = new Error("timed out");
    proposal.reject(error);
    expect(own.runsOf([at(10)])).toEqual([at(10)]);
    proposal.resolve();
    expect(ended).toEqual([[1, error]]);
  });

  it("end with an error if the application has applied them without their ids", () => {
    const early = appended(1, 10);
    own.runsOf([at(10), at(11)]);
    early.resolve();
    appended(2, 11).resolve();
    expect(ended).toMatchObject([
      [1, null],
      [2, { reason: "resultLost" }],
    ]);
  });
});
