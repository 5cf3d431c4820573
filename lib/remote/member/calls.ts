import { fieldsOf, isCount } from "../../base/fields.js";
import { isClaimId, isClaimRequest, isLockProof } from "../../store/coordination/claim.js";
import { isName, isOptionalCount, isSecret } from "../../store/coordination/fields.js";
import { isScheduleRequest } from "../../store/coordination/tables.js";
import { MAX_WAIT_MS } from "../../store/coordination/await-grant.js";
import { areBufferPositions } from "../../base/codec/buffers.js";
import { CHUNK_BITS, MAX_HASHES } from "../../base/codec/delta.js";
import { kindOf } from "../../base/codec/plain-data.js";
import { bytesOf, MAX_FOLLOWED, type Question } from "../../store/queries/question.js";
import type { Call, Caller, Following } from "./protocol.js";

const MAX_TAGS = 16;

/** Checks what a client has sent. Nothing behind this function checks it again. */
export function isCall(value: unknown): value is Call {
  const call = fieldsOf(value);
  const { session, secret, sequence, key, lock, waitMs, limitMs, leftMs, following, tags = [] } = call;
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
    case "stay":
    case "close":
      return isCount(session) && isSecret(secret);
    case "dispatchAfter":
      return isCount(call["ticket"]) && isCount(call["after"]) && isCall({ ...call, type: "dispatch" });
    case "dispatch":
      return (
        [session, sequence, call["ackedThrough"], call["version"]].every(isCount) &&
        sequence !== 0 &&
        isOptionalCount(call["ticket"]) &&
        typeof limitMs === "number" &&
        limitMs > 0 &&
        typeof leftMs === "number" &&
        call["isRenewing"] === true &&
        isSecret(secret) &&
        isEncoded(call["action"], call) &&
        (key === undefined || isName(key)) &&
        (lock === undefined || isLockProof(lock))
      );
    case "read":
      return (
        isOptionalCount(call["known"]) &&
        Array.isArray(tags) &&
        tags.length <= MAX_TAGS &&
        tags.every((tag) => isName(tag)) &&
        (following === undefined || isFollowing(following))
      );
    case "query":
      return (
        isOptionalCount(call["minIndex"]) &&
        ["undefined", "number"].includes(typeof call["maxStalenessMs"]) &&
        isQuestion(call) &&
        bytesOf([call]) <= MAX_FOLLOWED.bytes
      );
    case "follow":
      return isQueryList(call);
    default:
      return false;
  }
}

export function isCaller(value: unknown): value is Caller {
  const { id, owner } = fieldsOf(value);
  return isSecret(id) && isName(owner);
}

export function isFollowing(value: unknown): value is Following {
  const { hasView, has } = fieldsOf(value);
  return typeof hasView === "boolean" && isQueryList(value) && (has === undefined || isSignature(has));
}

function isSignature(value: unknown): boolean {
  const { bits, seed, hashes } = fieldsOf(value);
  const areHashes = Array.isArray(hashes) && hashes.length <= MAX_HASHES && hashes.every(isCount);
  return areHashes && isCount(seed) && isCount(bits) && bits >= CHUNK_BITS.min && bits <= CHUNK_BITS.max;
}

function isQueryList(value: unknown): boolean {
  const { edition, queries } = fieldsOf(value);
  if (!isCount(edition) || !Array.isArray(queries) || queries.length > MAX_FOLLOWED.queries) return false;
  const isAsked = (query: unknown): query is Question => isCount(fieldsOf(query)["id"]) && isQuestion(query);
  return queries.every(isAsked) && bytesOf(queries) <= MAX_FOLLOWED.bytes;
}

function isQuestion(value: unknown): value is Question {
  const { name, argument } = fieldsOf(value);
  return isName(name) && isEncoded(argument, fieldsOf(value));
}

/** Checks an action or the argument of a query, and the fields that go with it. */
function isEncoded(bytes: unknown, { buffers, hasOptions = false }: Readonly<Record<string, unknown>>): boolean {
  return (
    kindOf(bytes) === "bytes" && areBufferPositions(buffers, bytes as Uint8Array) && typeof hasOptions === "boolean"
  );
}
