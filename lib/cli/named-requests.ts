import { firstValueFrom } from "rxjs";
import type { MembersReport } from "../ops/http/member-report.js";
import {
  addressedTo,
  Balancers,
  MAX_MISSES_AT_ONE_NODE,
  olderNodeBehind,
  WrongNodeError,
} from "../remote/watch/balancers.js";
import { jsonOf, refusalOf } from "./cluster-client.js";
import { type HttpCall, type HttpReply, UnsentError } from "./http-client.js";

type Send = (endpoint: string, method: string, path: string, call: HttpCall) => Promise<HttpReply>;

/** A call that may be meant for one node. */
export interface NamedCall extends HttpCall {
  readonly node?: string | undefined;
}

/** Sends requests on which only the named node acts, even if the endpoint is a load balancer. */
export class NamedRequests {
  readonly balancers = new Balancers();

  constructor(private readonly sendOnce: Send) {}

  /**
   * A node of an earlier release may answer a GET that is meant for another, so check who has answered.
   * @throws {UnsentError} if the endpoint does not lead to `call.node`. Also throws what `HttpClient.send` throws.
   */
  async send(endpoint: string, method: string, path: string, { node, ...call }: NamedCall): Promise<HttpReply> {
    if (node === undefined) return this.sendOnce(endpoint, method, path, call);
    const attempt = async (): Promise<HttpReply> =>
      unlessMissed(await this.sendOnce(endpoint, method, addressedTo(node, path), call), method);
    const search = this.balancers.reach(endpoint, attempt, call.timeoutMs);
    const reply = await firstValueFrom(search).catch((error: unknown) => {
      throw error instanceof WrongNodeError ? new UnsentError(error) : error;
    });
    if (reply.status !== 400 || refusalOf(reply).code !== "bad_parameter") return reply;
    if (method !== "GET")
      await this.#requireAlone(node, endpoint, call).catch((error: unknown) => {
        throw new UnsentError(error);
      });
    return this.sendOnce(endpoint, method, path, call);
  }

  /** An earlier release can't check a name. So it gets a change only if no other node shows up at its endpoint. */
  async #requireAlone(node: string, endpoint: string, { timeoutMs = Infinity }: HttpCall): Promise<void> {
    for (let i = 0; i < MAX_MISSES_AT_ONE_NODE; i += 1) {
      const reply = await this.sendOnce(endpoint, "GET", "/members", { headers: { Connection: "close" }, timeoutMs });
      const sender = (jsonOf(reply) as MembersReport).node;
      this.balancers.note(endpoint, sender);
      if (sender !== node || this.balancers.has(endpoint)) throw new Error(olderNodeBehind("this address", node));
    }
  }
}

/** @throws {WrongNodeError} */
function unlessMissed(reply: HttpReply, method: string): HttpReply {
  if (reply.status < 400) return reply;
  const { code, message, node = null } = refusalOf(reply);
  const isLostRead = method === "GET" && reply.status > 500 && code === "unreadable";
  if (code === "wrong_node" || isLostRead) throw new WrongNodeError(message, node);
  return reply;
}
