import {
  AccessError,
  CommandTooLargeError,
  ConfigError,
  DivergedError,
  EncodingError,
  OutdatedError,
  OverloadedError,
  RaftError,
  StorageFullError,
  TransportError,
} from "../base/errors.js";
import { judge } from "../base/judgement.js";
import { diagnosisOf } from "../coordination/retrying.js";

/** An error as plain data: its message, and its fields. */
export interface WireError {
  readonly name: string;
  readonly message: string;
}

/** The errors that tell a client that its call had no effect. Any other means "try again, maybe on another member". */
function refusals(): Readonly<Record<string, abstract new (...args: never[]) => RaftError>> {
  return {
    AccessError,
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
  if (judge(error) === "again" || error instanceof DivergedError) return unavailable(diagnosisOf(error) ?? "");
  if (!(error instanceof RaftError && Object.hasOwn(refusals(), error.name))) return null;
  const fields = Object.entries(error).filter(([, value]) => value === null || typeof value !== "object");
  return { ...Object.fromEntries(fields), name: error.name, message: error.message };
}

export function unavailable(message: string): WireError {
  return { name: "TransportError", message };
}

export function fromWire({ message, ...fields }: WireError): RaftError {
  const kind = Object.hasOwn(refusals(), fields.name) ? refusals()[fields.name] : undefined;
  if (kind === undefined) return new TransportError(message);
  const error = Reflect.construct(Error, [message], kind) as RaftError;
  if (kind === OverloadedError) return Object.assign(error, { scope: "cluster" }, fields); // older members name none
  return Object.assign(error, kind === ConfigError ? { problems: [] } : {}, fields);
}

/** A ConfigError that is about a whole setup, not about the value of one option. */
export function misconfigured(message: string): ConfigError {
  return Object.assign(new ConfigError([]), { message });
}
