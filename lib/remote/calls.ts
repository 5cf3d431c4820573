import { isClaimId, isClaimRequest, isLockProof } from "../coordination/claim.js";
import { fieldsOf, isCount, isName, isOptionalCount, isSecret } from "../coordination/fields.js";
import { isScheduleRequest } from "../coordination/tables.js";
import { MAX_WAIT_MS } from "../coordination/await-grant.js";
import { kindOf } from "../codec/plain-data.js";
import type { Call, Caller } from "./protocol.js";

/** Checks what a client has sent. Nothing behind this function checks it again. */
export function isCall(value: unknown): value is Call {
  const call = fieldsOf(value);
  const { session, secret, sequence, key, lock, waitMs } = call;
  if (!isCount(call["timeoutMs"]) || call["timeoutMs"] === 0) return false;
  switch (call["type"] as Call["type"]) {
    case "hello":
    case "renew":
      return true;
    case "claim":
      return isClaimRequest(call);
    case "wait":
      return isCount(call["index"]) && isCount(waitMs) && waitMs <= MAX_WAIT_MS && isClaimId(call);
    case "release":
      return isClaimId(call);
    case "schedule":
      return isScheduleRequest(call);
    case "open":
      return isSecret(secret);
    case "close":
      return isCount(session) && isSecret(secret);
    case "dispatch":
      return (
        [session, sequence, call["ackedThrough"], call["version"]].every(isCount) &&
        sequence !== 0 &&
        isSecret(secret) &&
        kindOf(call["action"]) === "bytes" &&
        (key === undefined || isName(key)) &&
        (lock === undefined || isLockProof(lock))
      );
    case "read":
      return isOptionalCount(call["known"]);
    default:
      return false;
  }
}

export function isCaller(value: unknown): value is Caller {
  const { id, owner } = fieldsOf(value);
  return isSecret(id) && isName(owner);
}
