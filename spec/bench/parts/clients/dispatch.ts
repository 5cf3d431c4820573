import type { Stage } from "../../stage.js";
import { type Contestant, inTurns, warmUp } from "../../turns.js";
import { startEtcdWithNode, startOtherBuilds, startStore, type System } from "./systems.js";

const CALLERS = 64;

/** The callers share one client, which talks to the leader. */
export async function remoteDispatch(stage: Stage): Promise<void> {
  const { report } = stage;
  const start = async (system: System, name: string, hasState: boolean, share: number): Promise<Contestant> => {
    const client = await system.startClient(hasState);
    const load: Contestant["load"] = async (order) =>
      client.ask("load", { ...order, to: (await system.leader()).address });
    return warmUp(stage, { name, load }, share, CALLERS);
  };
  const store = await startStore(stage);
  const own = await start(store, "rxraft", true, 1);
  const stateless = await start(store, "rxraft with `state: false`", false, 0.5);
  const member: Contestant = {
    name: "rxraft, on the leader itself",
    async load(order) {
      const leader = store.programs[store.addresses.indexOf((await store.leader()).address)];
      if (leader === undefined) throw new Error("the leader is not one of the members");
      return leader.ask("load", order);
    },
  };
  await warmUp(stage, member, 0.25, CALLERS);
  const etcd = await Promise.all(
    (await startEtcdWithNode(stage)).map((each) => start(each, each.name, false, each.warmUp)),
  );
  const all = [own, stateless, member, ...etcd];
  for (const system of await startOtherBuilds(stage)) all.push(await start(system, system.name, true, 1));

  const [many, one] = [await inTurns(stage, all, [{ callers: CALLERS }]), await inTurns(stage, all, [{ callers: 1 }])];
  report.compare("`dispatch` or put, 64 callers: calls per second / p99, ms", all, (each) => [
    ...many.medians(each),
    ...many.medians(each, "p99Ms"),
  ]);
  report.compare("the same, one caller: median / p99, ms", all, (each) => [
    ...one.medians(each, "p50Ms"),
    ...one.medians(each, "p99Ms"),
  ]);
  report.budget("remote `dispatch` over `etcd3`'s puts, 64 callers", many.ratios(own, etcd[0]), { atLeast: [1] });
  const [remoteMs = NaN, memberMs = NaN] = [own, member].flatMap((each) => one.medians(each, "p50Ms"));
  report.budget("a lone remote `dispatch`, ms slower than on a member", [remoteMs - memberMs], { atMost: [2] });
}
