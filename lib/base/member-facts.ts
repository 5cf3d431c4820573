import type { NodeId } from "../core/entry.js";
import { fieldsOf, isCount } from "./fields.js";

/**
 * What a member tells the others about itself, outside the log. A fact may be late or missing, so it never decides the
 * state. To add one, add it here and to `CHECKS`. A member ignores the facts that it doesn't know.
 */
export interface MemberFacts {
  /** Its version of SQLite. */
  readonly sqlite?: string;
  /** The version of SQLite that ran an acknowledged transaction which this member has rolled back. */
  readonly lacksWritesOf?: string;
  /** True if it has a migration that waits for the SQLite of other members. */
  readonly isMigrationWaiting?: boolean;
  /** True if it can apply the changeover. A member that runs `openSqlite` would fail at that entry. */
  readonly runsOpenDatabase?: boolean;
  /** How large the rows of its database may become. */
  readonly capacityBytes?: number;
  /** How much its disk can give to the journals of one transaction. */
  readonly workBytes?: number;
  /** The room that work needs which it has just refused. Each member that has less frees the space of its log. */
  readonly refusedBytes?: number;
  /** The time limit that its queue of writes exceeds. See `node/peer-overload.ts`. */
  readonly overloadMs?: number;
}

export type FactsByMember = ReadonlyMap<NodeId, MemberFacts>;

const CHECKS: Record<keyof MemberFacts, (value: unknown) => boolean> = {
  sqlite: isVersion,
  lacksWritesOf: isVersion,
  isMigrationWaiting: (value) => typeof value === "boolean",
  runsOpenDatabase: (value) => typeof value === "boolean",
  capacityBytes: isCount,
  workBytes: isCount,
  refusedBytes: isCount,
  overloadMs: isCount,
};

const MAX_BYTES = 4 << 10;

export function encodeFacts(facts: MemberFacts): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(facts));
}

/** Leaves out what is unknown or malformed. Returns null if the bytes are too many, or no JSON. */
export function decodeFacts(bytes: Uint8Array): MemberFacts | null {
  if (bytes.length > MAX_BYTES) return null;
  try {
    const given = fieldsOf(JSON.parse(new TextDecoder().decode(bytes)));
    const names = Object.entries(CHECKS).flatMap(([name, isValid]) => (isValid(given[name]) ? [name] : []));
    return Object.fromEntries(names.map((name) => [name, given[name]]));
  } catch {
    return null;
  }
}

function isVersion(value: unknown): boolean {
  return typeof value === "string" && /^[\w.-]{1,32}$/.test(value);
}
