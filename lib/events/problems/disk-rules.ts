import { type Rule, whileUnfit } from "./rule.js";

export const DISK_PROBLEMS = {
  filesLost: {
    severity: "critical",
    subject: "node",
    title: "A member has lost its files",
    message: "<node> has lost its files, so it acknowledges nothing more.",
    nextStep:
      "If the other members have a leader, restart <node> with an empty directory. Otherwise don't stop it yet, because it may have the last copy of the data: first run `rxraft backup <file> --consistency stale`, or saveBackup() with that consistency.",
    about:
      "Its files were [deleted or replaced](../operations/disks.md#deleted-files). It lasts until the member stops.",
    find: (m) => m.hasLostFiles === true,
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
    about:
      "The member has met a damaged page of its SQLite database. [Replace its disk](../operations/membership.md#replace-a-lost-or-damaged-disk).",
    find: (m) => (m.unfitReason === "damaged" && m.hasLostFiles !== true) || undefined,
    on: { WarningRaised: ({ code }) => code === "RXRAFT_DATABASE_DAMAGED" || undefined, NodeFit: () => false },
    unready: whileUnfit,
    blocksCalls: true,
  },
  diskFull: {
    severity: "critical",
    subject: "node",
    title: "A disk is full",
    message: "The disk of <node> is full.",
    nextStep: "Enlarge the volume, or delete other programs' files from it. Never delete files in the data directory.",
    about: "The member goes on by itself once it has room. See [A full disk](../operations/disks.md#a-full-disk).",
    find: (m) => m.unfitReason === "storageFull" || (m.isStorageFull && m.storage?.isLogFull !== false),
    unready: whileUnfit,
    blocksCalls: true,
    costsVote: true,
  },
  diskStalled: {
    severity: "warning",
    subject: "node",
    title: "A disk hangs",
    message: "The disk of <node> is stalled.",
    nextStep: "Check the disk. Give the member a faster one, or a disk of its own.",
    about:
      "A write has waited for longer than [`storageStallMs`](options.md#timeouts). See [A disk that hangs](../operations/disks.md#a-disk-that-hangs-or-fails).",
    find: (m) => m.unfitReason === "storageStalled",
    unready: whileUnfit,
    blocksCalls: true,
  },
} satisfies Record<string, Rule>;
