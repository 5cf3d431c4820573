/**
 * Backups, and recovery for a cluster that can't elect a leader any more. `rxraft backup`, `rxraft restore` and
 * `rxraft recover` do the same as these functions.
 *
 * @module rxraft/recovery
 */
export { type BackupInfo, checkBackup, saveBackup } from "./backup.js";
export {
  recoverAddresses,
  recoverLostMajority,
  type RecoveryOptions,
  restoreBackup,
  type RestoreOptions,
} from "./offline.js";
