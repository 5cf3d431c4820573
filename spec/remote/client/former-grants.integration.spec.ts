/** The member gets a client's requests in their order. Its answers and frames may overtake each other on the way back. */
import * as fc from "fast-check";
import { concatMap, defer } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { type Link, RENEWAL_MS } from "../../../lib/remote/member/protocol.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import { seeded } from "../../support/fuzz.js";
import { long } from "../../support/long.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

interface View {
  readonly grant: number;
  readonly words: number;
}

/** Returns shortly before the stream's first renewal. */
async function open(delayOf: (message: string) => number) {
  const cluster = await StoreCluster.started();
  const user = { grant: 1 };
  const current = ({ grant } = user): Link => {
    const rights = rightsOf({ user: "ann", view: (words: Words): View => ({ grant, words: words.length }) });
    const wire = { service: () => cluster.member("a").service, isUp: () => true };
    return new MemoryLink("a", wire, { id: "i".repeat(16), owner: "x" }, rights);
  };
  let isOpen = false;
  const late = <T>(message: string, value: T) => pause(isOpen ? delayOf(message) : 0, cluster.clock).then(() => value);
  const link: Link = {
    name: "a",
    call: (call, signal) =>
      current()
        .call(call, signal)
        .then((answer) => late(call.type, answer)),
    frames: (following) => defer(() => current().frames(following)).pipe(concatMap((frame) => late("frame", frame))),
  };
  const settings = { clock: cluster.clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
  const client = await cluster.run(openRemoteStore<View, string>([link], settings));
  const grants: number[] = [];
  client.state.subscribe(({ grant }) => grant !== grants.at(-1) && grants.push(grant));
  await cluster.clock.advance(RENEWAL_MS - 200);
  isOpen = true;
  return { cluster, user, client, grants };
}

describe.each(["before", "after"])(
  "a view doesn't go back, if a read comes just %s a new grant and a renewal",
  (when) => {
    test.each([
      ["read", "renew", "frame"],
      ["read", "frame", "renew"],
      ["renew", "read", "frame"],
      ["renew", "frame", "read"],
      ["frame", "read", "renew"],
      ["frame", "renew", "read"],
    ])("and they arrive in the order %s, %s, %s", async (...order) => {
      const { cluster, user, client, grants } = await open((message) => 400 * (1 + order.indexOf(message)));
      // A frame with the former grant is then still on its way.
      const writing = when === "after" && cluster.member("a").store.dispatch("word");
      if (when === "after") user.grant = 2;
      const reading = client.read();
      user.grant = 2;
      await Promise.all([writing, reading, cluster.clock.advance(5_000)]);
      expect(grants).toEqual([1, 2]);
    });
  },
);

test("a grant that only a read has seen ends with the next renewal, although the stream has nothing new", async () => {
  const { cluster, user, client, grants } = await open(() => 0);
  user.grant = 2;
  await cluster.run(client.read());
  user.grant = 1;
  await cluster.clock.advance(1_000);
  expect(grants).toEqual([1, 2, 1]);
});

long(test)("a view never goes back to a former grant, and ends with the latest", async () => {
  const step = fc.record({ kind: fc.constantFrom("grant", "read", "write"), pauseMs: fc.nat(150) });
  const [steps, delays] = [fc.array(step, { minLength: 3 }), fc.array(fc.nat(800), { minLength: 5 })];
  await fc.assert(
    fc.property(steps, delays, async (steps, delays) => {
      let messages = 0;
      const { cluster, user, client, grants } = await open(() => delays[messages++ % delays.length] ?? 0);
      const calls: Promise<unknown>[] = [];
      for (const { kind, pauseMs } of steps) {
        if (kind === "grant") user.grant += 1;
        else calls.push(kind === "read" ? client.read() : cluster.member("a").store.dispatch("word"));
        await cluster.clock.advance(pauseMs);
      }
      await Promise.all([...calls, cluster.clock.advance(2 * RENEWAL_MS)]);
      expect(grants).toEqual(grants.toSorted((a, b) => a - b));
      expect(client.state.value).toEqual({ grant: user.grant, words: cluster.member("a").store.state.value.length });
    }),
    seeded(200),
  );
});
