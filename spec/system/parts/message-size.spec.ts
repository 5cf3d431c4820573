import {
  CommandTooLargeError,
  createRaftNode,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
} from "../../../lib/index.js";
import type { Inbound, Transport } from "../../../lib/index.js";
import { transportSuite, VirtualClock } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { ownTransport, Tally } from "./parts.js";

const codec = msgpackCodec<Inbound>();

/** Drops what is longer than `limit`, and sets `maxPayloadBytes` as the manual says. */
function limited(network: MemoryNetwork, limit: number, sizes: number[] = []): Transport {
  const inner = ownTransport(network.transport());
  return {
    ...inner,
    maxPayloadBytes: limit / 2,
    send(to, message) {
      sizes.push(codec.encode({ from: "a", message }).length);
      if (defined(sizes.at(-1)) <= limit) inner.send(to, message);
    },
  };
}

test("no message is longer than twice maxPayloadBytes, and a command that is too long blocks nothing", async () => {
  const limit = 16 << 10;
  const clock = new VirtualClock();
  const network = new MemoryNetwork({ clock });
  const sizes: number[] = [];
  const nodes = ["a", "b", "c"].map((id) => {
    const adapters = { storage: new MemoryStorage(), transport: limited(network, limit, sizes) };
    const options = { id, peers: { a: "a", b: "b", c: "c" }, clock, seed: id.charCodeAt(0) };
    return createRaftNode<unknown, unknown, null>({ ...options, ...adapters, stateMachine: new Tally() as never });
  });
  await Promise.all([...nodes.map((node) => node.start()), clock.advance(5_000)]);
  const follower = defined(nodes.find(({ metrics }) => metrics.value.role === "follower"));

  await expect(follower.propose("x".repeat(limit / 2))).rejects.toThrow(CommandTooLargeError);
  const commands = ["x".repeat(limit / 2 - 3), ...new Array<number>(5_000).fill(1)];
  const [applied] = await Promise.all([follower.proposeBatch(commands), clock.advance(5_000)]);
  expect(applied).toHaveLength(commands.length);
  expect(Math.max(...sizes)).toBeGreaterThan(limit / 2);
  expect(Math.max(...sizes)).toBeLessThanOrEqual(limit);
  await Promise.all([...nodes.map((node) => node.stop()), clock.advance(5_000)]);
});

test.each([4 << 10, 64 << 10, 1 << 20])("a transport that carries %i bytes passes its suite", async (limit) => {
  const cases = transportSuite(() => {
    const network = new MemoryNetwork();
    return { create: () => limited(network, limit), addressOf: (id) => id };
  });
  for (const each of cases) await expect(each.run()).resolves.toBeUndefined();
});
