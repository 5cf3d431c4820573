/** The codes with which a member of any release answers a status of 500 or more. */
const FAILURE_CODES: readonly unknown[] = [
  ...["internal", "indeterminate", "timeout", "overloaded", "unavailable", "rejected", "no_leader", "not_running"],
  ...["outdated", "diverged", "founding_delayed", "restoring", "storage_full", "quota_exceeded"],
];

/** False for the answer of a gateway, whose JSON may have an `error.code` too. */
export function isMemberFailure(code: unknown): boolean {
  return FAILURE_CODES.includes(code);
}
