import { hostname } from "node:os";
import { systemClock } from "../base/ports.js";
import { HttpLink } from "../client/http-link.js";
import type { OpenRequest } from "../client/http.js";
import { openRemoteStore } from "../client/remote-store.js";
import { newSecret, secureRandom } from "../coordination/surroundings.js";
import { isOwnMachine } from "../dashboard/origins.js";
import type { MembersReport } from "../ops/member-report.js";
import { STORE_PATH } from "../server/lock-service.js";
import type { Store } from "../store/interface.js";
import { type ClusterClient, jsonOf } from "./cluster-client.js";
import { openRequest } from "./http-client.js";

/** Like `connect` with `state: false`, but with the command's endpoints and credentials. @throws what `connect` throws. */
export async function connectTo(cluster: ClusterClient, signal: AbortSignal): Promise<Store<unknown, never>> {
  const { http, timeoutMs } = cluster.options;
  const caller = { id: newSecret(secureRandom), owner: `${hostname()} ${process.pid}` };
  const urls = await storeUrlsOf(cluster);
  const open: OpenRequest = (url, options) => openRequest(url, { ...options, agent: false }, http.credentials);
  const links = urls.map((url) => new HttpLink(url, caller, undefined, open));
  const settings = { clock: systemClock, random: secureRandom, hasState: false, version: 0, firstLink: 0 };
  return openRemoteStore(links, { ...settings, requestTimeoutMs: timeoutMs }, { signal });
}

/**
 * The URLs of the store on all members, those of the user first. An endpoint that lists no members is taken for the URL
 * of a `storeHandler`.
 */
async function storeUrlsOf(cluster: ClusterClient): Promise<string[]> {
  const { endpoints } = cluster.options;
  const reply = await cluster.anyNode("GET", "/members");
  if (reply.status === 404) return endpoints.map((endpoint) => cluster.urlOf(endpoint, ""));
  const isLocal = (endpoint: string): boolean => isOwnMachine(new URL(cluster.urlOf(endpoint, "")).origin);
  // A remote member's loopback address may lead to another cluster, which has locks of its own.
  const members = (jsonOf(reply) as MembersReport).effective.members
    .flatMap(({ http }) => http ?? [])
    .filter((endpoint) => !isLocal(endpoint) || endpoints.some(isLocal));
  return [...new Set([...endpoints, ...members].map((endpoint) => cluster.urlOf(endpoint, STORE_PATH)))];
}
