import type { PIPE_PROBLEMS } from "../../../lib/events/problems/pipe-rules.js";
import { type PipeOptions, pipeTransitions, type Problem } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { NOTES, ServedCluster } from "../../ops/http/served-cluster.js";
import { type Member, numbers, Receiver } from "../../store/pipes/support.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";
import { catchWarnings } from "../../support/warnings.js";
import type { Case, Cases } from "./case.js";

export const PIPE_CASES: Cases<typeof PIPE_PROBLEMS> = {
  async pipeStuck({ sees, seesHealth }) {
    using world = await openWorld();
    const { stores, receiver } = world;
    receiver.afterAccepting = () => receiver.all.at(-1) === "typo" && Promise.reject(new Error("no such user"));
    await stores.dispatch(["add", "typo"], ["add", "ann"]);
    await stores.settle(65_000);
    const problem = await sees(stores.running, "hook");
    expect(JSON.stringify(problem)).not.toContain("no such user");
    await world.runCommandOf(problem);
    await seesHealth(stores.running);
    expect(receiver.all.at(-1)).toBe("ann");
  },

  async pipeAbandoned({ sees, seesHealth }) {
    using world = await openWorld();
    const { stores } = world;
    await stores.run(Promise.all(world.pipes.map((pipe) => pipe.stop())));
    new Receiver("renamed").pipe(stores.store("a") as Member);
    await stores.dispatch(["add", "stranded"]);
    await stores.settle(65_000);
    await world.runCommandOf(await sees(stores.running, "hook"));
    await seesHealth(stores.running);
  },

  async pipeDelayed({ sees, seesHealth }) {
    await using cluster = await openTestStores({ reducer: (count: number, _: string) => count + 1, initial: 0 });
    let deliveryMs = 240_000;
    const deliver = () => new Promise<void>((resolve) => cluster.clock.schedule(deliveryMs, resolve));
    for (const member of cluster.members) await pipeTransitions(member, "hook", deliver, { maxBatch: 1 }).started;
    for (const text of numbers(6)) await cluster.member("a").dispatch(text);
    await cluster.advance(890_000);
    await seesHealth(cluster.members);
    await cluster.advance(20_000);
    await sees(cluster.members, "hook");
    deliveryMs = 0;
    await cluster.advance(240_000);
    await seesHealth(cluster.members);
  },

  async pipeFull({ sees, seesHealth }) {
    using world = await openWorld({ maxBacklogBytes: 64 << 10 });
    const { stores, receiver } = world;
    receiver.isDown = () => true;
    await stores.dispatch(...numbers(42, 1_000).map((text) => ["add", text]));
    await stores.settle(2_000);
    await sees(stores.running, "hook");
    receiver.isDown = () => false;
    await stores.settle(10_000);
    await seesHealth(stores.running);
  },

  pipeOverflow: outage(12, 65_000),
  pipeBehind: outage(6, 5_000),

  async pipeWaits({ sees, seesHealth }) {
    using world = await openWorld();
    const { stores } = world;
    const member = stores.store("a") as Member;
    for (const name of numbers(64)) new Receiver(name).pipe(member);
    await stores.settle(2_000);
    await sees(stores.running, "63");
    expect(member.metrics.value.application?.pipes?.at(-1)?.waitsFor).toContain("retire one");
    await stores.run(Promise.all(world.pipes.map((pipe) => pipe.stop())));
    await world.runCommandOf({ nextStep: "`rxraft reset-pipe hook`" });
    await seesHealth(stores.running);
  },
};

/** Each write takes a little over a tenth of the bound. */
function outage(writes: number, recoveryMs: number): Case {
  return async ({ sees, seesHealth }) => {
    using world = await openWorld({ onOverflow: "dropOldest" });
    const { stores, receiver } = world;
    receiver.isDown = () => true;
    await stores.dispatch(...numbers(writes, 380).map((text) => ["add", text]));
    await stores.settle(2_000);
    await sees(stores.running, "hook");
    receiver.isDown = () => false;
    await stores.settle(recoveryMs);
    await seesHealth(stores.running);
  };
}

/** Three members that run the pipe "hook". */
async function openWorld(options: PipeOptions = {}) {
  const [served, fixture, receiver] = [await ServedCluster.open(NOTES), new ClientFixture(), new Receiver()];
  const { stores } = served;
  const pipes = await stores.run(
    receiver.pipeAll({ members: stores.running as Member[] }, { maxBacklogBytes: 4096, ...options }),
  );
  const warnings = catchWarnings(/RXRAFT_PIPE/);
  return {
    stores,
    receiver,
    pipes,
    async runCommandOf({ nextStep }: Pick<Problem, "nextStep">) {
      const [, command, ...args] = defined(nextStep.split("`").at(-2)).split(" ");
      expect(await served.during(fixture.run(defined(command), args, [served.url("c")]))).toMatchObject({ code: 0 });
      await stores.settle();
    },
    [Symbol.dispose]() {
      warnings[Symbol.dispose]();
      fixture.close();
      served.close();
    },
  };
}
