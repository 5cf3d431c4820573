/** The routes of locks for curl and for other languages. */
import { judge } from "../../../base/retry-rules.js";
import { limitsOf } from "../../../base/limits.js";
import type { CallSignal } from "../../../base/ports.js";
import {
  type ClaimId,
  type ClaimRequest,
  type ClaimState,
  tooManyClaims,
  TTL_MS,
} from "../../../store/coordination/claim.js";
import type { Attempt } from "../../../store/coordination/coordinator.js";
import { isName, isSecret, MAX_NAME, SECRET_RULE } from "../../../store/coordination/fields.js";
import { RENEWAL_SHARE, TRUSTED_SHARE } from "../../../store/coordination/lock.js";
import { locksOf } from "../../../store/coordination/overview.js";
import { retryUntil } from "../../../store/coordination/retrying.js";
import { secureRandom } from "../../../store/coordination/clock-and-random.js";
import { claimantText } from "../../../events/words.js";
import type { Rights } from "../../../remote/member/rights.js";
import {
  badParameter,
  choiceParam,
  countParam,
  decodePercent,
  type Exchange,
  HttpProblem,
  paramsOf,
} from "../exchange.js";
import { DEFAULT_OPS_LIMITS } from "../limits.js";
import type { StoreRoutes } from "./routes.js";

export const MAX_WAIT_MS = 60_000;
const PATIENCE = { attemptMs: 2_000 };

/** `GET /locks`: the locks that the client may see, as this member has applied them. */
export function listLocks(exchange: Exchange, { service }: StoreRoutes, { maySeeLock }: Rights): void {
  paramsOf(exchange.query, []);
  exchange.json({ locks: locksOf(service.coordinationService).filter(({ name }) => maySeeLock(name)) });
}

/** `PUT /locks/<name>`. Only status 200 means that the claim holds the lock, so that `curl --fail` is a safe test. */
export async function putClaim(
  exchange: Exchange,
  encodedName: string | null,
  routes: StoreRoutes,
  rights: Rights,
): Promise<void> {
  if (Number(exchange.header("content-length")) > 0)
    throw badParameter("this resource takes no body; put the parameters into the query, such as ?claim=…&ttlMs=10000");
  const params = paramsOf(exchange.query, ["claim", "ttlMs", "waitMs", "token", "queue", "owner", "name"]);
  const token = params.has("token") ? { token: countParam(params, "token", 0, Number.MAX_SAFE_INTEGER) } : {};
  const ttlMs = countParam(params, "ttlMs", TTL_MS.default, TTL_MS.max, TTL_MS.min);
  const isTry = choiceParam(params, "queue", ["true", "false"], "true") === "false";
  const request: ClaimRequest = { ...claimOf(encodedName, params), ...token, ttlMs, isTry };
  const waitMs = countParam(params, "waitMs", 0, MAX_WAIT_MS, 0);
  const owner = params.get("owner") ?? exchange.incoming.socket.remoteAddress ?? "a client";
  if (!isName(owner)) throw badParameter(`owner must have 1 to ${MAX_NAME} characters`);
  const coordinator = routes.service.coordinatorFor(request.name, { owner }, rights);
  if (waitMs > 0 && request.token === undefined) routes.requireRoomToWait();
  const { clock } = routes.service.coordinationService;
  const startedAt = clock.now();
  let renewedAt = startedAt;
  const claim = (attempt: Attempt): Promise<ClaimState> => {
    renewedAt = clock.now();
    return coordinator.claim(request, attempt);
  };
  // The member renews the claim for as long as the request waits.
  const waitForTurn = async (ended: CallSignal): Promise<ClaimState> => {
    for (;;) {
      const state = await repeated(claim, routes, rights);
      const leftMs = Math.min(startedAt + waitMs, renewedAt + RENEWAL_SHARE * ttlMs) - clock.now();
      if (state.type !== "queued") return state;
      const granted = await coordinator.wait(
        { ...request, index: state.index, waitMs: leftMs },
        { timeoutMs: Infinity, signal: ended },
      );
      if (granted !== null) return { type: "held", token: granted };
      // A wait also ends early if a second request has the same claim. The two must not wake each other for ever.
      if (ended.aborted || clock.now() + 1 >= startedAt + waitMs || clock.now() + 1 < renewedAt + RENEWAL_SHARE * ttlMs)
        return state;
    }
  };
  const state = await routes.lingering.during(exchange, waitForTurn);
  if (state.type !== "held") throw refusalOf(state, request);
  const validMs = Math.floor(TRUSTED_SHARE * (renewedAt - startedAt + ttlMs));
  exchange.json({ name: request.name, token: state.token, validMs });
}

/** `DELETE /locks/<name>`. Releasing a claim that has ended already is no error. */
export async function deleteClaim(
  exchange: Exchange,
  encodedName: string | null,
  routes: StoreRoutes,
  rights: Rights,
): Promise<void> {
  const claim = claimOf(encodedName, paramsOf(exchange.query, ["claim", "name"]));
  const coordinator = routes.service.coordinatorFor(claim.name, { owner: "" }, rights);
  await repeated((attempt) => coordinator.release(claim, attempt), routes, rights);
  exchange.empty(204);
}

/** Goes on through an election, because a client like curl does not. */
function repeated<T>(call: (attempt: Attempt) => Promise<T>, routes: StoreRoutes, { user }: Rights): Promise<T> {
  const { clock, lifetime } = routes.service.coordinationService;
  const limits = limitsOf("lock", {}, DEFAULT_OPS_LIMITS.callTimeoutMs, clock);
  const patience = { ...PATIENCE, isTemporary: (error: unknown) => !lifetime.closed && judge(error) === "again" };
  return routes.admission.admit(user, 0, () => retryUntil(call, limits, { clock, random: secureRandom }, patience));
}

function refusalOf(state: Exclude<ClaimState, { type: "held" }>, { name, token }: ClaimRequest): Error {
  if (state.type === "full") return tooManyClaims(state.limit);
  const { holder, user } = state;
  const heldBy = `is held by ${holder === null ? "another claim" : claimantText(holder, user)}`;
  const refusal = (code: string, text: string): Error =>
    new HttpProblem(409, code, `${JSON.stringify(name)} ${text}`, {}, { holder, user });
  if (state.type === "queued")
    return refusal("queued", `${heldBy}; repeat the request within its ttlMs to stay in the queue`);
  if (token !== undefined)
    return refusal("lost", "is no longer held by this claim; stop the work, and make a new claim");
  if (state.isReleased === true) return refusal("lost", "was released by this claim; make a claim with a new id");
  return refusal("taken", heldBy);
}

/**
 * @param encodedName from the path; null if the query has the name. A proxy may change a path: nginx turns the lock
 * `s3://a` into `s3:/a`, even if it is percent-encoded.
 * @throws {HttpProblem} 400
 */
function claimOf(encodedName: string | null, params: ReadonlyMap<string, string>): ClaimId {
  if (params.has("name") === (encodedName !== null))
    throw new HttpProblem(400, "bad_name", "name the lock once: as /locks?name=<name>, or as /locks/<name>");
  const name =
    encodedName === null ? params.get("name") : decodePercent(encodedName, "bad_name", "the name of the lock");
  const id = params.get("claim");
  if (!isName(name)) throw new HttpProblem(400, "bad_name", `the name of a lock must have 1 to ${MAX_NAME} characters`);
  if (!isSecret(id)) throw badParameter(`claim must be ${SECRET_RULE}; whoever guesses it can release the lock`);
  return { name, id };
}
