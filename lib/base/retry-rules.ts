import {
  AccessError,
  ConfigError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  RaftError,
  StoppedError,
  type StorageError,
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
  // The classes of these four would bring all errors of nodes into the bundle of a page.
  const code = error instanceof RaftError && error.code;
  if (code === "RAFT_NOT_LEADER" || code === "RAFT_PROPOSAL_REJECTED") return "again";
  if (code === "RAFT_STORAGE") return (error as StorageError).operation === "propose" ? "again" : "giveUp";
  if (code === "RAFT_DIVERGED") return "elsewhere";
  if (error instanceof AccessError) return error.reason === "unauthorized" ? "elsewhere" : "giveUp";
  const isOneOf = (...kinds: (abstract new (...args: never[]) => Error)[]): boolean =>
    kinds.some((kind) => error instanceof kind);
  if (isOneOf(ProposalIndeterminateError, StoppedError, TimeoutError, TransportError)) return "again";
  return isOneOf(ConfigError, OutdatedError, StorageFullError) ? "elsewhere" : "giveUp";
}
