import { storeHandler } from "../../../lib/ops/http/index.js";
import { defined } from "../../support/defined.js";
import type { BusyCluster } from "./busy-cluster.js";

interface Grant {
  readonly token?: number;
  readonly validMs: number;
}

/** Holds a lock as the guide tells a program in another language to. A balancer sends its requests to the members in turn. */
export async function holdByPut(
  cluster: BusyCluster,
  name: string,
  ttlMs: number,
): Promise<{ readonly held: boolean }> {
  const { clock, members } = cluster;
  const handlers = members.map(({ store }) => storeHandler(defined(store), { authorize: () => "write" }));
  let [turn, sentAt] = [members.findIndex(({ id }) => id === name), 0];
  async function put(more = ""): Promise<Grant> {
    sentAt = clock.now();
    const url = `http://balancer/locks?name=${name}&claim=0123456789abcdef&ttlMs=${ttlMs}${more}`;
    const response = await defined(handlers[turn++ % handlers.length]).fetch(new Request(url, { method: "PUT" }));
    return (await response.json()) as Grant;
  }
  const { token, validMs } = await put();
  let endsAt = sentAt + validMs;
  async function renew(): Promise<void> {
    while (clock.now() < endsAt) {
      await cluster.sleep(Math.max(0, sentAt + ttlMs / 3 - clock.now()));
      const answer = await put(`&token=${defined(token)}`);
      if (answer.token !== undefined && clock.now() < endsAt) endsAt = sentAt + answer.validMs;
    }
  }
  void renew();
  return {
    get held() {
      return clock.now() < endsAt;
    },
  };
}
