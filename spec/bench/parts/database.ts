import { fileURLToPath } from "node:url";
import { Cluster, IDS, peersAt } from "../cluster.js";
import { together, type Workload } from "../load.js";
import type { OrdersOrders, OrdersTask } from "../programs/orders-member.js";
import { type Stage, urlOf } from "../stage.js";
import { SQLITE_BASELINE } from "../tools.js";
import { type Contestant, inTurns, run } from "../turns.js";

/** Without `isOnFollower`, each member has so many callers. */
const WORKLOADS: readonly Workload[] = [{ callers: 1, isOnFollower: true }, { callers: 21 }, { callers: 1 }];
const TITLE = "orders in SQLite: one caller on a follower / 21 on each member / one on each";

/** What it costs that a transaction is tried first, and that members take turns. */
export async function database(stage: Stage): Promise<void> {
  const own = await start(stage, "openDatabase", { opener: "openDatabase", build: stage.setting.build });
  const earlier = await stage.peer("openSqlite of 0.2.0", (name) =>
    start(stage, name, { opener: "openSqlite", build: stage.tool(SQLITE_BASELINE) }),
  );
  const others = await stage.otherBuilds((name, build) => start(stage, name, { opener: "openDatabase", build }));
  const results = await inTurns(stage, [own, ...earlier, ...others], WORKLOADS);
  stage.report.rates(TITLE, results);
  stage.report.budget(`over openSqlite of 0.2.0: ${TITLE}`, results.ratios(own, earlier[0]), {
    atLeast: [0.9, 0.6, 0.33],
  });
}

async function start(stage: Stage, name: string, { opener, build }: Omit<OrdersTask, "node">): Promise<Contestant> {
  const peers = peersAt(await stage.ports(IDS.length));
  const script = fileURLToPath(new URL("../programs/orders-member.js", import.meta.url));
  const cluster = await Cluster.start(name, IDS.length, (at) => {
    const task: OrdersTask = {
      opener,
      build: urlOf(build),
      node: { id: IDS[at] ?? "", peers, dataDir: stage.emptyDirectory() },
    };
    return stage.startNode<OrdersOrders>(script, [JSON.stringify(task)]).ready();
  });
  const contestant: Contestant = {
    name,
    async load(order) {
      const members = order.isOnFollower === true ? [(await cluster.roles()).follower] : cluster.members;
      return together(await Promise.all(members.map((member) => member.ask("load", order))));
    },
  };
  stage.progress(`warming up ${name}`);
  for (const workload of WORKLOADS) await run(stage, contestant, workload, stage.setting.warmUpSeconds / 2, 0);
  return contestant;
}
