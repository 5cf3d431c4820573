import { firstValueFrom } from "rxjs";
import { addressedTo, Balancers, WrongNodeError } from "../remote/watch/balancers.js";
import { EarlierReleaseError, isEarlierRefusal } from "../remote/watch/earlier-release.js";
import { refusalOf } from "./cluster-client.js";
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
   * @throws {UnsentError} if the endpoint does not lead to `call.node`. Also throws what `HttpClient.send` throws.
   */
  async send(endpoint: string, method: string, path: string, { node, ...call }: NamedCall): Promise<HttpReply> {
    if (node === undefined) return this.sendOnce(endpoint, method, path, call);
    const attempt = async (): Promise<HttpReply> =>
      unlessMissed(await this.sendOnce(endpoint, method, addressedTo(node, path), call), method);
    const search = this.balancers.reach(endpoint, attempt, call.timeoutMs);
    return firstValueFrom(search).catch((error: unknown) => {
      throw error instanceof WrongNodeError || error instanceof EarlierReleaseError ? new UnsentError(error) : error;
    });
  }
}

/** @throws {WrongNodeError | EarlierReleaseError} */
function unlessMissed(reply: HttpReply, method: string): HttpReply {
  if (reply.status < 400) return reply;
  const { code, message, node = null } = refusalOf(reply);
  const isLostRead = method === "GET" && reply.status > 500 && code === "unreadable";
  if (code === "wrong_node" || isLostRead) throw new WrongNodeError(message, node);
  if (isEarlierRefusal(message)) throw new EarlierReleaseError();
  return reply;
}
