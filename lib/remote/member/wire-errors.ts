import {
  AccessError,
  ActionRefusedError,
  CommandTooLargeError,
  ConfigError,
  EncodingError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  RaftError,
  StorageFullError,
  TimeoutError,
  TransportError,
} from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import { diagnosisOf } from "../../store/coordination/retrying.js";

/** An error as plain data: its message, and its fields. */
export interface WireError {
  readonly name: string;
  readonly message: string;
}

/** The errors that tell a client that its call had no effect. Any other means "try again, maybe on another member". */
function refusals(): Readonly<Record<string, abstract new (...args: never[]) => RaftError>> {
  return {
    AccessError,
    ActionRefusedError,
    CommandTooLargeError,
    ConfigError,
    EncodingError,
    OutdatedError,
    OverloadedError,
    StorageFullError,
  };
}

/** Returns null for an error that a client must not see, because it may tell of the member's own code. */
export function toWire(error: unknown): WireError | null {
  if (judge(error) === "again" || (error instanceof RaftError && error.code === "RAFT_DIVERGED"))
    return { ...unavailable(diagnosisOf(error) ?? ""), ...(isSlow(error) && { isSlow: true }) };
  if (!(error instanceof RaftError && Object.hasOwn(refusals(), error.name))) return null;
  const fields = Object.entries(error).filter(([, value]) => value === null || typeof value !== "object");
  return { ...Object.fromEntries(fields), name: error.name, message: error.message };
}

export function unavailable(message: string): WireError {
  return { name: "TransportError", message };
}

export function fromWire({ message, ...fields }: WireError): RaftError {
  const kind = Object.hasOwn(refusals(), fields.name) ? refusals()[fields.name] : undefined;
  if (kind === undefined) return Object.assign(new TransportError(message), "isSlow" in fields && { isSlow: true });
  const error = Reflect.construct(Error, [message], kind) as RaftError;
  return Object.assign(error, kind === ConfigError ? { problems: [] } : {}, fields);
}

/** True if an attempt has only run out of time, on the client or on the member. Its entry may be about to commit. */
export function isSlow(error: unknown): boolean {
  if (error instanceof ProposalIndeterminateError) return error.reason === "timeout";
  return error instanceof TimeoutError || (error instanceof TransportError && "isSlow" in error);
}

export function loginChanged(): AccessError {
  const message =
    "another user has logged in, but a client has only one; connect again, or pass `token` with each call. If nobody has, `authorize` names another user for each request, as with the id of an unsaved session; give guests a stable name";
  return Object.assign(new AccessError("forbidden", message), { isLoginChanged: true });
}

export function isLoginChanged(error: unknown): boolean {
  return error instanceof AccessError && "isLoginChanged" in error;
}

/** A ConfigError that is about a whole setup, not about the value of one option. */
export function misconfigured(message: string): ConfigError {
  return Object.assign(new ConfigError([]), { message });
}
