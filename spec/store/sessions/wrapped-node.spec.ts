import { msgpackCodec, openSession, replicatedMachine, withSessions } from "../../../lib/index.js";
import { openTestNodes } from "../../../lib/testing/index.js";

test("a session whose wrapper leads to a restarted node proposes a command of that node's new version", async () => {
  let version = 1;
  const stateMachine = () =>
    withSessions(
      replicatedMachine((sum: number, by: number) => sum + by, 0),
      { resultCodec: msgpackCodec(), version, versionOf: (by) => by },
    );
  await using cluster = await openTestNodes({ ids: ["a"], stateMachine });
  let current = await cluster.leader();
  const wrapper = new Proxy(current, { get: (_, name) => Reflect.get(current, name) as unknown });
  const session = await openSession(wrapper, { clock: cluster.clock });
  await session.propose(1);

  version = 2;
  await cluster.restart("a");
  current = await cluster.leader();
  await session.propose(2);
  expect(await current.read(undefined)).toBe(3);
});
