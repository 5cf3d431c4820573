import type { Committed } from "../../../lib/base/ports.js";
import { ListMachine } from "../../support/list-machine.js";
import { recorded } from "../../support/recorded.js";
import { ThreadedCluster } from "../../support/threaded-cluster.js";

test("`committed()` emits a batch that the application applies while the node's thread stops", async () => {
  const applied = new Map<string, string[]>();
  const cluster = new ThreadedCluster({
    settings(id) {
      const machine = new ListMachine();
      const [apply, commands] = [machine.apply.bind(machine), [] as string[]];
      applied.set(id, commands);
      const noting = (batch: readonly Committed<string>[]) => {
        commands.push(...batch.map(({ command }) => command));
        return apply(batch);
      };
      return { stateMachine: Object.assign(machine, { apply: noting }) };
    },
  });
  const [leader, { node, application }] = await cluster.start();
  const { notes } = recorded(node.committed(), ({ command }) => command);
  application.freeze();
  await cluster.result(leader.node.proposeBatch(["one", "two", "three"]));
  await cluster.clock.advance(100);
  const stopped = node.stop();
  application.thaw();
  await cluster.result(stopped);
  expect(applied.get(node.id)).toEqual(["one", "two", "three"]);
  expect(notes).toEqual(["one", "two", "three", "complete"]);
});
