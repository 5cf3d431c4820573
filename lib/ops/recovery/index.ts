/**
 * Backups, and recovery for a cluster that can't elect a leader any more. `rxraft backup`, `rxraft restore` and
 * `rxraft recover` do the same as these functions.
 *
 * @module rxraft/recovery
 */
// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- lets users' declarations name its types
/// <reference path="../../index.ts" preserve="true" />
export { type BackupInfo, checkBackup, saveBackup } from "./backup.js";
export {
  recoverAddresses,
  recoverLostMajority,
  type RecoveryOptions,
  restoreBackup,
  type RestoreOptions,
} from "./offline.js";

// Types that the signatures above name
export type { NewHistoryOptions } from "./offline.js";
