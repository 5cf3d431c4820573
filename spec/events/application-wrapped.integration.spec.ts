import { type Committed, msgpackCodec, type RaftEvent, type SessionCommand, withSessions } from "rxraft";
import { ListMachine } from "../support/list-machine.js";
import { listen, ThreadedCluster } from "../support/threaded-cluster.js";

test.each([true, false])(
  "a wrapper that applies a large batch command by command gets all changes told in order, with `isolate: %p`",
  async (isolate) => {
    const stateMachine = withSessions(new ListMachine(), { resultCodec: msgpackCodec<number>() });
    const apply = stateMachine.apply.bind(stateMachine);
    stateMachine.apply = (batch: readonly Committed<SessionCommand<string>>[]) =>
      batch.flatMap((each) => apply([each]) as never);
    const cluster = new ThreadedCluster<unknown>({ ids: ["a"], isolate, settings: () => ({ stateMachine }) as never });
    const [member] = await cluster.start();
    const events: RaftEvent[] = listen(member);
    const names = Array.from({ length: 9_000 }, (_, at) => `s${at}`);
    await cluster.result(member.node.proposeBatch(names.map((name) => ({ type: "openSchedule", name, slot: 0 }))));
    await cluster.clock.advance(100);
    const changes = events.flatMap((event) => (event.type === "SlotsChanged" ? event.changes : []));
    expect(changes.map(({ name }) => name).join()).toBe(names.join());
    expect(events.findIndex(({ seq }, at) => seq !== (events[0]?.seq ?? 0) + at)).toBe(-1);
  },
);
