import { decodeLabel, placeholder } from "../../../lib/base/busy-notice.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import type { Backend } from "../../../lib/node/engine/backend.js";
import { ThreadedCluster } from "../../support/threaded-cluster.js";

test.each([
  ["leader", 0],
  ["follower", 1],
] as const)("the thread of a %s logs notices while its application is busy, and only then", async (_, at) => {
  const labels: Record<string, unknown[]> = { a: [], b: [], c: [] };
  const cluster = new ThreadedCluster<Uint8Array, unknown>({
    settings: (id) => ({
      stateMachine: {
        apply: (batch) => batch.map(({ command }) => labels[id]?.push(decodeLabel(command))),
        snapshot: jest.fn(),
        restore: jest.fn(),
        reset: jest.fn(),
      },
    }),
  });
  const members = await cluster.start();
  const { node, application } = members[at];
  const backend = Reflect.get(node, "backend") as Required<Backend>;
  backend.prepareBusyNotice(msgpackCodec().encode(placeholder()));
  for (let quick = 0; quick < 10; quick += 1) {
    backend.setWork([7, 1]);
    await cluster.clock.advance(100);
  }
  backend.setWork([7, 2 ** 40]);
  application.block(2_000);
  await cluster.clock.advance(1_999);
  const notices = Array<unknown>(4).fill([7, 2 ** 40]);
  expect(labels[members[2].node.id]).toEqual(notices);
  backend.setWork(null);
  await cluster.clock.advance(2_000);
  expect(labels).toEqual({ a: notices, b: notices, c: notices });
});
