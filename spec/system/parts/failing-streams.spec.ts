import { lastValueFrom, Subject } from "rxjs";
import { createRaftNode, FatalError, MemoryNetwork, MemoryStorage } from "../../../lib/index.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { ownTransport, Tally } from "./parts.js";

const STREAMS = ["messages", "connections", "rejections", "drops", "exposure"].map((name) => `transport.${name}`);

describe.each(["before the start", "later"])("an error that comes %s", (when) => {
  test.each([...STREAMS, "notices"])("on %s ends the node, and names the stream", async (operation) => {
    const [clock, stream, cause] = [new VirtualClock(), new Subject<never>(), new Error("the part's own error")];
    const [transport, stateMachine] = [ownTransport(new MemoryNetwork({ clock }).transport()), new Tally()];
    const [name = "", member] = operation.split(".");
    Object.assign(member === undefined ? stateMachine : transport, { [member ?? name]: stream });
    const storage = new MemoryStorage();
    const node = createRaftNode({ id: "a", peers: { a: "a" }, clock, storage, transport, stateMachine });
    const ended = lastValueFrom(node.events).catch((error: unknown) => error);
    if (when === "before the start") stream.error(cause);
    await Promise.all([node.start(), clock.advance(1_000)]);
    stream.error(cause);
    expect(await ended).toBeInstanceOf(FatalError);
    expect(await ended).toMatchObject({ operation, cause });
    await node.stop();
  });
});
