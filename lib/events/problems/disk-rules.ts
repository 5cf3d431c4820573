import { type Facts, type Rule, whileUnfit } from "./rule.js";

/** A stall may last behind these reasons for unfitness. The engine reports it then, and also that of a sole voter. */
const GRAVER_THAN_STALL = ["outdated", "storageFull", "outvoted", "damaged"];

export const DISK_PROBLEMS = {
  filesLost: {
    severity: "critical",
    subject: "node",
    title: "A member has lost its files",
    message: "<node> has lost its files, so it acknowledges nothing more.",
    nextStep:
      "If the other members have a leader, restart <node> with an empty directory. Otherwise don't stop it yet, because it may have the last copy of the data: first run `rxraft backup <file> --consistency stale`, or saveBackup() with that consistency.",
    about: "See [Deleted files](../operations/disks.md#deleted-files).",
    find: (m) => m.hasLostFiles,
    unready: whileUnfit,
    blocksCalls: true,
    costsVote: true,
  },
  databaseDamaged: {
    severity: "critical",
    subject: "node",
    title: "A database is damaged",
    message: "The database of <node> is damaged.",
    nextStep: "If the other members have a leader, restart <node> with an empty directory. Otherwise restore a backup.",
    about: "See [Replace a lost or damaged disk](../operations/membership.md#replace-a-lost-or-damaged-disk).",
    unready: whileUnfit,
    blocksCalls: true,
  },
  databaseFull: {
    severity: "critical",
    subject: "cluster",
    title: "The database can't grow",
    message: "No majority of the voters has room for more rows, so transactions that need a new page are refused.",
    nextStep:
      "Enlarge the volumes that are low, and start any voter that is down. Or delete rows, a few MiB at a time, if deletes still work.",
    about:
      "A voter that is down counts like the one with the least room. See [A full database](../operations/disks.md#a-full-database).",
    find: (m) => m.storage?.isGrowthRefused === true,
  },
  diskFull: {
    severity: "critical",
    subject: "node",
    title: "A disk is full",
    message: "The disk of <node> is full.",
    nextStep: "Enlarge the volume, or delete other programs' files from it. Never delete files in the data directory.",
    about:
      "Deleting rows doesn't help, because that is a write too. See [A full disk](../operations/disks.md#a-full-disk).",
    find: (m) => m.unfitReason === "storageFull" || isLogFull(m) || m.storage?.isApplyBlocked === true,
    unready: whileUnfit,
    blocksCalls: true,
    costsVote: true,
    keepsVote: (m) => !isLogFull(m),
  },
  diskStalled: {
    severity: "warning",
    subject: "node",
    title: "A disk hangs",
    message: "The disk of <node> is stalled.",
    nextStep: "Check the disk. Give the member a faster one, or a disk of its own.",
    about:
      "A write has waited for longer than [`storageStallMs`](options.md#timeouts). See [A disk that hangs](../operations/disks.md#a-disk-that-hangs-or-fails).",
    find: (m) => m.unfitReason === "storageStalled" || (isLogFull(m) ? false : undefined),
    on: { NodeFit: () => false, NodeUnfit: ({ reason }) => (GRAVER_THAN_STALL.includes(reason) ? undefined : false) },
    unready: whileUnfit,
    blocksCalls: true,
  },
  diskLow: {
    severity: "warning",
    subject: "node",
    title: "A disk is running out of space",
    message: "The disk of <node> has too little space for its state and its reserves.",
    nextStep:
      "Enlarge the volume, or delete other programs' files from it. With SQLite, unless it is full, you can also delete rows and run `rxraft snapshot --shrink`.",
    about: "It lasts while [the disk's margin](../operations/disks.md#how-much-space-a-member-needs) is negative.",
    find: (m) => (m.storage?.marginBytes === undefined ? m.isStorageFull && !isLogFull(m) : m.storage.marginBytes < 0),
  },
  snapshotFailed: {
    severity: "warning",
    subject: "node",
    title: "A snapshot has failed",
    message: "<node> could not save its latest snapshot, so its log keeps growing.",
    nextStep: "Remove the cause that its event `SnapshotFailed` names, and run `rxraft snapshot`.",
    on: {
      SnapshotFailed: ({ blocksCompaction }) => blocksCompaction === true || undefined,
      SnapshotSaved: () => false,
      SnapshotInstalled: () => false,
    },
  },
} satisfies Record<string, Rule>;

/** With SQLite, `isStorageFull` is also true while only the database lacks room. */
function isLogFull({ isStorageFull, storage }: Facts): boolean {
  return isStorageFull && storage?.isLogFull !== false;
}
