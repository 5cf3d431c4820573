import type { RequestListener } from "node:http";
import { opsHandler } from "../../lib/ops/http/index.js";
import { defined } from "./defined.js";
import { ServedList } from "./served-store.js";

/** Three members whose `opsHandler`s take turns at one URL. Their own HTTP addresses answer no request. */
export async function balancedCluster(balances: "request" | "connection" = "request") {
  const served = await ServedList.open(["a", "b", "c"]);
  const { url: outOfReach } = await served.listen(({ socket }) => socket.destroy());
  const { voters, nodes } = served.member.metrics.value.membership.effective;
  const withHttp = voters.map(
    (id) => [id, { ...defined(nodes[id]), metadata: { http: `${outOfReach}/${id}` } }] as const,
  );
  await served.member.node.changeMembership({ voters, learners: [], nodes: Object.fromEntries(withHttp) });
  await Promise.all(served.cluster.members.map((member) => member.read()));

  const handlers: RequestListener[] = served.cluster.members.map((member) =>
    opsHandler(member, { authorize: () => "admin" }),
  );
  const turns = new WeakMap<object, number>();
  let nextTurn = 0;
  const { url } = await served.listen((request, response) => {
    const subject = balances === "request" ? request : request.socket;
    const turn = turns.get(subject) ?? nextTurn++;
    turns.set(subject, turn);
    defined(handlers[turn % handlers.length])(request, response);
  });
  /** The ids of the members whose elections are paused. */
  const paused = async (): Promise<string[]> => {
    await Promise.all(served.cluster.members.map((member) => member.read()));
    return voters.filter((id) => served.cluster.member(id).metrics.value.electionsPaused);
  };
  return Object.assign(served, { url, handlers, paused });
}
