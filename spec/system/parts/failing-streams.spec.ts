import { lastValueFrom, Subject } from "rxjs";
import { createRaftNode, FatalError, MemoryNetwork, MemoryStorage } from "../../../lib/index.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { ownTransport, Tally } from "./parts.js";

const STREAMS = ["messages", "connections", "rejections", "drops", "exposure"];

describe.each(["before the start", "later"])("an error that comes %s", (when) => {
  test.each(STREAMS)("on a transport's %s ends the node, and names the stream", async (name) => {
    const [clock, stream, cause] = [new VirtualClock(), new Subject<never>(), new Error("the part's own error")];
    const transport = { ...ownTransport(new MemoryNetwork({ clock }).transport()), [name]: stream };
    const [storage, stateMachine] = [new MemoryStorage(), new Tally()];
    const node = createRaftNode({ id: "a", peers: { a: "a" }, clock, storage, transport, stateMachine });
    const ended = lastValueFrom(node.events).catch((error: unknown) => error);
    if (when === "before the start") stream.error(cause);
    await Promise.all([node.start(), clock.advance(1_000)]);
    stream.error(cause);
    expect(await ended).toBeInstanceOf(FatalError);
    expect(await ended).toMatchObject({ operation: `transport.${name}`, cause });
    await node.stop();
  });
});
