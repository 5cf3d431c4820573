import { Interruption } from "../../base/call.js";
import { messageOf } from "../../base/errors.js";
import { pause } from "../../base/waits.js";
import { CredentialsError } from "./link-errors.js";
import { clientClock } from "./page.js";
import { LOOKUP_MS } from "./policies.js";

/** The share of its time that a call waits for the lookups of others, and the share of what is left of that for each. */
const WAIT_SHARE = { all: 0.6, each: 5 / 6 };

/**
 * Calls the function `token` or `headers`. While it has not answered, it may be refreshing a token, and a second refresh
 * can end the login. So other calls wait. Then each asks for itself, because the answer may depend on the async context.
 *
 * If a lookup fails or hangs, one of the waiting calls asks next, and the rest waits for that.
 */
export class Lookup {
  /** Aborts when nobody should wait for it any more, with the reason true if it has answered. */
  #pending: Interruption | undefined;

  constructor(
    private readonly option: string,
    private readonly value: unknown,
  ) {}

  /** @param leftMs the caller's time; with 0, it neither waits nor holds others up. @throws {CredentialsError} */
  async current(leftMs: number): Promise<unknown> {
    const { value } = this;
    if (typeof value !== "function") return value;
    const until = clientClock.now() + WAIT_SHARE.all * leftMs;
    while (leftMs > 0 && this.#pending?.aborted === false) {
      const pending = this.#pending;
      await pause(Math.min(LOOKUP_MS, WAIT_SHARE.each * (until - clientClock.now())), clientClock, pending);
      if (pending.reason === true) break;
      pending.abort(false);
    }
    const own = new Interruption();
    try {
      const answer = (value as () => unknown)();
      if (typeof (answer as Partial<PromiseLike<unknown>> | null)?.then !== "function") return answer;
      if (leftMs > 0 && this.#pending?.aborted !== false) this.#pending = own;
      const found = await inTime(answer);
      own.abort(true);
      return found;
    } catch (cause) {
      own.abort(false);
      throw new CredentialsError(`the function \`${this.option}\` has failed: ${messageOf(cause)}`, { cause });
    }
  }
}

function inTime(answer: unknown): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const cancel = clientClock.schedule(LOOKUP_MS, () => reject(new Error(`no answer within ${LOOKUP_MS} ms`)));
    Promise.resolve(answer).finally(cancel).then(resolve, reject);
  });
}
