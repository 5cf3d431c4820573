import { hostname } from "node:os";
import { messageOf } from "../base/errors.js";
import { systemClock } from "../base/ports.js";
import { HttpLink } from "../remote/client/http-link.js";
import type { OpenRequest } from "../remote/client/node-http.js";
import { UnsentError } from "../remote/client/link-errors.js";
import { openRemoteStore } from "../remote/client/remote-store.js";
import { newSecret, secureRandom } from "../store/coordination/clock-and-random.js";
import type { MembersReport } from "../ops/http/member-report.js";
import type { Link } from "../remote/member/protocol.js";
import { STORE_PATH } from "./kv-service/lock-service.js";
import type { Store } from "../store/interface.js";
import { type ClusterClient, jsonOf } from "./cluster-client.js";
import { openRequest } from "./http-client.js";

/** Like `connect` with `state: false`, but with the command's endpoints and credentials. @throws what `connect` throws. */
export async function connectTo(cluster: ClusterClient, signal: AbortSignal): Promise<Store<unknown, never>> {
  const { http, timeoutMs } = cluster.options;
  const caller = { id: newSecret(secureRandom), owner: `${hostname()} ${process.pid}` };
  const { endpoints, path } = await storesOf(cluster);
  const open: OpenRequest = (url, options) => openRequest(url, options, http.credentials);
  const links = endpoints.map((endpoint) => {
    const url = cluster.urlOf(endpoint, path);
    return checkedLink(new HttpLink(url, caller, open), endpoint, cluster);
  });
  const settings = { clock: systemClock, random: secureRandom, hasState: false, version: 0, firstLink: 0 };
  return openRemoteStore(links, { ...settings, requestTimeoutMs: timeoutMs }, { signal });
}

/**
 * The endpoints of all members, those of the user first, and the path of their store. An endpoint that lists no members is
 * taken for the URL of a `storeHandler`.
 */
async function storesOf(cluster: ClusterClient): Promise<{ endpoints: readonly string[]; path: string }> {
  const { endpoints: given, timeoutMs } = cluster.options;
  const reply = await cluster.anyNode("GET", "/members");
  if (reply.status === 404) return { endpoints: given, path: "" };
  const listed = (jsonOf(reply) as MembersReport).effective.members.flatMap(({ http }) => http ?? []);
  const givenUrls = given.map((endpoint) => cluster.urlOf(endpoint, ""));
  const learned = listed.filter((endpoint) => !givenUrls.includes(cluster.urlOf(endpoint, "")));
  // The learned addresses are needed once the given ones fail, and then it is too late to ask those.
  if (learned.length > 0) void cluster.learned.askGiven(timeoutMs);
  return { endpoints: [...new Set([...given, ...learned])], path: STORE_PATH };
}

/** Another cluster has locks of its own, and would grant this one a second time. */
function checkedLink(link: Link, endpoint: string, { learned }: ClusterClient): Link {
  return {
    name: link.name,
    frames: (following) => link.frames(following),
    async call(call, signal) {
      await learned.check(endpoint, call.timeoutMs).catch((cause: unknown) => {
        throw new UnsentError(messageOf(cause), { cause });
      });
      return link.call(call, signal);
    },
  };
}
