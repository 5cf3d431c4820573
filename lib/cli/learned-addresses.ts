import { refuseEarlierIdentity } from "../remote/watch/earlier-release.js";
import { GivenIdentities, type Identity, StrangerError } from "../remote/watch/trusted-addresses.js";
import { jsonOf } from "./cluster-client.js";
import type { HttpReply } from "./http-client.js";

/** Sends a GET to an endpoint, without any check of that endpoint. */
type Get = (endpoint: string, path: string, timeoutMs: number) => Promise<HttpReply>;

/** Keeps a command in the cluster of the endpoints that its user has given. See `Identity`. */
export class LearnedAddresses {
  readonly #identities = new GivenIdentities();
  /** The open question to each given endpoint. */
  readonly #questions = new Map<string, Promise<void>>();

  constructor(
    private readonly given: readonly string[],
    private readonly get: Get,
  ) {}

  /**
   * Resolves if the endpoint was given, or names the same cluster as one that was. A given endpoint that hangs must not
   * hold up a command that has heard from it before. So its new answer is awaited only if the earlier one doesn't fit.
   * @throws {StrangerError} or why the endpoint does not answer.
   */
  async check(endpoint: string, timeoutMs: number): Promise<void> {
    if (this.given.includes(endpoint)) return;
    const questions = new Set(this.askGiven(timeoutMs));
    const identity = await this.identityAt(endpoint, timeoutMs);
    for (const question of questions) void question.then(() => questions.delete(question));
    while (!this.#identities.vouchesFor(identity)) {
      if (questions.size === 0) throw new StrangerError(this.#identities.doubt);
      await Promise.race(questions);
    }
  }

  /** Asks each given endpoint for its identity. The promises never reject. */
  askGiven(timeoutMs: number): Promise<void>[] {
    return this.given.map((endpoint) => {
      const question =
        this.#questions.get(endpoint) ??
        this.identityAt(endpoint, timeoutMs)
          .then((identity) => this.#identities.note(endpoint, identity))
          .catch(() => undefined) // the command's own requests report an endpoint that fails
          .finally(() => this.#questions.delete(endpoint));
      this.#questions.set(endpoint, question);
      return question;
    });
  }

  async identityAt(endpoint: string, timeoutMs: number): Promise<Identity> {
    const discovery = Object(jsonOf(await this.get(endpoint, "/discovery.json", timeoutMs))) as Partial<Identity>;
    refuseEarlierIdentity(discovery);
    const { clusterId, history } = discovery;
    return { ...(clusterId !== undefined && { clusterId }), history };
  }
}
