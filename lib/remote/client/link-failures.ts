/** What a failed request means for its call, for its link, and for the other callers of the client. */
import { AccessError, ConfigError, TimeoutError, TransportError } from "../../base/errors.js";
import { judge, type Judgement } from "../../base/retry-rules.js";
import type { Calls, Identity, Link } from "../member/protocol.js";
import { mayBeOfCaller, NoStoreError } from "./link-errors.js";

export interface Failure {
  readonly link: Link;
  readonly error: unknown;
  /** `store` for all credentials that equal the store's own. Undefined if a caller's were not found. */
  readonly caller: Identity["source"] | undefined;
  readonly judgement: Judgement;
  /** Whom it concerns. Others must not see what is the `caller`'s. If it is `unknown`, the store's own login finds out. */
  readonly scope: "caller" | "unknown" | "client";
  /** True if all calls should fail over to the next link. */
  readonly movesOn: boolean;
}

/**
 * @param error what `thrown` means; see `Links.meaningOf`.
 * @param isAnswer true if a member has accepted the credentials, and has answered with the error.
 * @param isOvertaken true if a later request has been served.
 */
export function classify(
  link: Link,
  thrown: unknown,
  error: unknown,
  caller: Failure["caller"],
  isAnswer: boolean,
  isOvertaken: boolean,
): Failure {
  const judgement = isAnswer && error instanceof AccessError ? "giveUp" : judge(error);
  // One visitor's token can make `authorize` throw, which gives a status such as 500, or make it slow.
  const isRefusal = judgement === "elsewhere" || (!isAnswer && error instanceof TransportError);
  const mayBeSlowLogin = caller !== "store" && !isAnswer && error instanceof TimeoutError;
  const isOfCaller = caller !== "store" && (caller === undefined || mayBeOfCaller(thrown));
  const scope = isOfCaller ? "caller" : mayBeSlowLogin ? "unknown" : "client";
  return { link, error, caller, judgement, scope, movesOn: !isRefusal && !(mayBeSlowLogin && isOvertaken) };
}

/** Returns the refusal that ends a call, after a round that had room for `round` requests. */
export function refusalIn(failures: readonly Failure[], type: keyof Calls, round: number): Error | undefined {
  const refusals = failures.filter(({ judgement }) => judgement === "elsewhere");
  // A member that serves no store may just run an earlier version of the program. That counts only if all members say so.
  // But the refusal of a schedule's time must reach its caller while a member is down, too.
  const needsAll = type === "schedule" ? NoStoreError : ConfigError;
  return refusals.find(({ error }) => !(error instanceof needsAll) || refusals.length === round)?.error as
    Error | undefined;
}
