import {
  AccessError,
  ConfigError,
  DivergedError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  RaftError,
  StoppedError,
  StorageError,
  StorageFullError,
  TimeoutError,
  TransportError,
} from "./errors.js";

/**
 * - `again`: the trouble passes. A caller that knows other members tries the next one.
 * - `elsewhere`: this member will keep refusing, but another may have other tokens, a newer version or more space.
 * - `giveUp`: every member would say the same.
 */
export type Judgement = "again" | "elsewhere" | "giveUp";

/** Says what the caller of a failed attempt should do. Whether the attempt may have taken effect is another question. */
export function judge(error: unknown): Judgement {
  if (error instanceof OverloadedError) return error.scope === "cluster" ? "giveUp" : "again";
  if (error instanceof StorageError) return error.operation === "propose" ? "again" : "giveUp";
  if (error instanceof AccessError) return error.reason === "unauthorized" ? "elsewhere" : "giveUp";
  const isOneOf = (...kinds: (abstract new (...args: never[]) => Error)[]): boolean =>
    kinds.some((kind) => error instanceof kind);
  // The classes of these two would bring all errors of nodes into the bundle of a page.
  if (error instanceof RaftError && ["RAFT_NOT_LEADER", "RAFT_PROPOSAL_REJECTED"].includes(error.code)) return "again";
  if (isOneOf(ProposalIndeterminateError, StoppedError, TimeoutError, TransportError)) return "again";
  return isOneOf(ConfigError, DivergedError, OutdatedError, StorageFullError) ? "elsewhere" : "giveUp";
}
