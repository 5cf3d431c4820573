import { execFile, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statfsSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { promisify } from "node:util";
import type { Dice } from "../../../lib/testing/simulation/plan.js";
import type { ChaosMember } from "./cluster.js";
import {
  done,
  failsWithin,
  type Fault,
  type FaultContext,
  type FaultReport,
  nameOf,
  replaceMember,
  skipped,
  type Victim,
  victimOf,
} from "./fault-context.js";
import type { Guard } from "./guard.js";

/** A node checks its files when it starts, but may notice some damage a little later. */
const NOTICES_WITHIN_MS = 1000;
/** The errors with which a node reports damaged files. */
const CLEAR_ERROR = /CorruptLogError|StorageError/;

export const corruptLog: Fault = (context) => damage(context, damageLog);
export const truncatedLog: Fault = (context) => damage(context, truncateLog);
export const corruptSnapshot: Fault = (context) => damage(context, damageSnapshot, takeSnapshot);

/**
 * Damages the files of a stopped node. The node must then refuse to start or stop later, with an error about its files.
 * It may keep running only if the damage hit unused bytes, or it has repaired them. If the node refused to start, it gets its old files back or
 * is replaced. If it started, it is always replaced, because it may have acknowledged entries that the old files lack.
 */
async function damage(
  context: FaultContext,
  apply: (dataDir: string, dice: FaultContext["dice"]) => string | null,
  prepare = nothing,
): Promise<FaultReport> {
  const { cluster, dice } = context;
  const victim = await victimOf(context, 0.3);
  const { member } = victim;
  await prepare(context, member);
  if (victim.isLeader) context.leaderHit();
  await cluster.kill(member);
  backUp(member.dataDir);
  const what = apply(member.dataDir, dice);
  if (what === null) {
    await cluster.run(member);
    return skipped(`${member.id} has nothing to damage yet`);
  }
  const logged = logSize(member);
  const refusal = await cluster.tryRun(member);
  const began = refusal === null;
  const failed = began ? await failsWithin(context, NOTICES_WITHIN_MS, member) : null;
  const how = failed ?? refusal;
  if (how !== null) checkErrorMessage(context, member, logged, how);
  const outcome =
    how === null
      ? "it runs without a problem"
      : began
        ? "it noticed the damage later and stopped"
        : "it refused to start";
  if (!began && dice.chance(0.5)) {
    restoreBackup(member.dataDir);
    await cluster.run(member);
    return done(`${nameOf(victim)}: ${what}; ${outcome}, and got its files back`);
  }
  dropBackup(member.dataDir);
  const joiner = await replaceMember(context, member);
  return done(`${nameOf(victim)}: ${what}; ${outcome}, and was replaced by ${joiner.id}`);
}

/** Makes sure that the node has a snapshot to damage. */
async function takeSnapshot({ admin }: FaultContext, { id }: ChaosMember): Promise<void> {
  await admin.node(id, "POST", "/snapshot", { compact: true });
}

async function nothing(_context: FaultContext, _member: ChaosMember): Promise<void> {
  // Every node has a log to damage.
}

/** Reports a problem if the node ended without an error about its files. */
function checkErrorMessage(context: FaultContext, member: ChaosMember, from: number, how: string): void {
  const said = readFileSync(member.logFile).subarray(from).toString();
  if (!CLEAR_ERROR.test(said))
    context.problem(
      `node ${member.id} ended after its files were damaged (${how.split("\n")[0] ?? ""}), but reported no error about them`,
    );
}

function logSize({ logFile }: ChaosMember): number {
  return existsSync(logFile) ? statSync(logFile).size : 0;
}

/** Deletes a node's data and replaces the node by an empty one. */
export const replace: Fault = async (context) => {
  const victim = await victimOf(context, 0.3);
  if (victim.isLeader) context.leaderHit();
  await context.cluster.kill(victim.member);
  rmSync(victim.member.dataDir, { recursive: true, force: true });
  const joiner = await replaceMember(context, victim.member);
  return done(`${nameOf(victim)} lost its disk and was replaced by ${joiner.id}`);
};

/** The unit of `ulimit -f`, according to POSIX. */
const LIMIT_BLOCK_BYTES = 512;
/** The log's latest file has reserved its space, so a node notices a full disk only when it needs the next file. */
const FILLS_WITHIN_MS = 30_000;
const STOP_TIMEOUT_MS = 20_000;
/** The free space that is left on the full disk. */
const FREE_BYTES = [0, 64 << 10] as const;

/**
 * Fills the disk of a running node. The node must keep running, and recover by itself once there is space. The disk is
 * a small tmpfs. If this process can't mount one, a limit on the size of files replaces it; the node must then stop,
 * and start again without the limit.
 */
export const diskFull: Fault = async (context) => {
  const { cluster } = context;
  if (process.platform === "win32") return skipped("this system can't limit the size of files");
  const victim = await victimOf(context, 0.5);
  if (victim.isLeader) context.leaderHit();
  const complaint = await cluster.stop(victim.member, STOP_TIMEOUT_MS);
  if (complaint !== null) context.problem(complaint);
  const disk = await SmallDisk.below(victim.member.dataDir, cluster.guard);
  return disk === null ? limitFiles(context, victim) : fill(context, victim, disk);
};

async function fill(context: FaultContext, victim: Victim, disk: SmallDisk): Promise<FaultReport> {
  const { cluster, dice, events } = context;
  const { member } = victim;
  const reports = (type: "StorageFull" | "StorageFreed"): Promise<boolean> => {
    const before = events.count(type);
    return context.until(() => events.count(type) > before, FILLS_WITHIN_MS);
  };
  let wasFull: boolean;
  try {
    await cluster.run(member);
    await context.hold([100, 1500]);
    [wasFull] = await Promise.all([reports("StorageFull"), disk.leave(dice.whole(...FREE_BYTES))]);
    if (wasFull) {
      const freed = reports("StorageFreed"); // a compaction may free space early
      await context.hold([500, 3000]);
      await disk.leave(ROOMY_BYTES);
      if (!(await freed) && !context.signal.aborted) context.problem(`${member.id} did not notice its free space`);
    }
  } finally {
    await cluster.kill(member);
    await disk.end();
  }
  await cluster.run(member);
  if (!wasFull) return skipped(`${member.id} wrote too little to notice its full disk`);
  return done(
    `${nameOf(victim)} kept running while its disk, a tmpfs, was full, and recovered with free space`,
    "a small tmpfs",
  );
}

/** Limits the size of the node's files to half of the log's latest file. */
async function limitFiles(context: FaultContext, victim: Victim): Promise<FaultReport> {
  const { cluster } = context;
  const { member } = victim;
  const blocks = Math.max(
    1,
    Math.floor(statSync(logFilesOf(member.dataDir).at(-1) ?? "").size / 2 / LIMIT_BLOCK_BYTES),
  );
  const refusal = await cluster.tryRun({ ...member, launcher: ["sh", "-c", `ulimit -f ${blocks} && exec "$0" "$@"`] });
  const failed = refusal === null ? await failsWithin(context, FILLS_WITHIN_MS, member) : null;
  if (refusal === null && failed === null) await cluster.stop(member, STOP_TIMEOUT_MS);
  await cluster.run(member);
  if (refusal === null && failed === null) return skipped(`${member.id} wrote too little to reach the limit`);
  return done(
    `${nameOf(victim)} ${refusal === null ? "stopped" : "refused to start"} because its disk was full; it works again with free space`,
    "ulimit -f, because no tmpfs can be mounted here",
  );
}

const SECTOR_BYTES = 512;

/** The files of a node's log, the oldest first. */
function logFilesOf(dataDir: string): string[] {
  return readdirSync(dataDir)
    .filter((name) => /^log-\d+$/.test(name))
    .sort()
    .map((name) => join(dataDir, name));
}

/** Flips a bit in one, five or all used sectors of the log. Returns a description. */
function damageLog(dataDir: string, dice: Dice): string {
  const files = logFilesOf(dataDir).map((file) => ({ file, bytes: readFileSync(file) }));
  const sectors = files.flatMap(({ bytes }) => sectorsInUse(bytes).map((at) => ({ bytes, at })));
  const hit = dice.shuffled(sectors).slice(0, dice.pick([1, 5, sectors.length]));
  for (const { bytes, at } of hit) flipBit(bytes, at + dice.whole(0, SECTOR_BYTES - 1), dice);
  for (const { file, bytes } of files) writeFileSync(file, bytes);
  return `flipped a bit in ${hit.length} of ${sectors.length} sectors of the log`;
}

function sectorsInUse(bytes: Buffer): number[] {
  const zeros = Buffer.alloc(SECTOR_BYTES);
  return Array.from({ length: Math.floor(bytes.length / SECTOR_BYTES) }, (_, i) => i * SECTOR_BYTES).filter(
    (at) => !bytes.subarray(at, at + SECTOR_BYTES).equals(zeros),
  );
}

/** Truncates one of the log's files at a random position. */
export function truncateLog(dataDir: string, dice: Dice): string {
  const file = dice.pick(logFilesOf(dataDir));
  const { size } = statSync(file);
  const kept = dice.whole(0, size - 1);
  truncateSync(file, kept);
  return `truncated ${basename(file)} from ${size} to ${kept} bytes`;
}

/** Flips a bit of the snapshot. Returns null if there is no snapshot. */
function damageSnapshot(dataDir: string, dice: Dice): string | null {
  const file = join(dataDir, "snapshot");
  if (!existsSync(file)) return null;
  const bytes = readFileSync(file);
  const at = dice.whole(0, bytes.length - 1);
  flipBit(bytes, at, dice);
  writeFileSync(file, bytes);
  return `flipped a bit at byte ${at} of ${bytes.length} in the snapshot`;
}

function backUp(dataDir: string): void {
  rmSync(backupOf(dataDir), { recursive: true, force: true });
  copyFiles(dataDir, backupOf(dataDir));
}

/** Restores the files that `backUp` saved. */
function restoreBackup(dataDir: string): void {
  rmSync(dataDir, { recursive: true, force: true });
  copyFiles(backupOf(dataDir), dataDir);
}

function dropBackup(dataDir: string): void {
  rmSync(backupOf(dataDir), { recursive: true, force: true });
}

function flipBit(bytes: Buffer, at: number, dice: Dice): void {
  bytes[at] = (bytes[at] ?? 0) ^ (1 << dice.whole(0, 7));
}

function backupOf(dataDir: string): string {
  return `${dataDir}.backup`;
}

/** Copies a directory without the socket that locks it. */
function copyFiles(from: string, to: string): void {
  cpSync(from, to, { recursive: true, filter: isKept });
}

function isKept(source: string): boolean {
  const stats = statSync(source, { throwIfNoEntry: false });
  return stats !== undefined && (stats.isFile() || stats.isDirectory());
}

const run = promisify(execFile);
const ROOMY_BYTES = 256 << 20;
/** The node writes while the used space is measured, so a resize may fail a few times. */
const MAX_TRIES = 20;

/** Tries it in a mount namespace that ends at once. */
export function canMountSmallDisk(): boolean {
  return spawnSync("unshare", ["--mount", "mount", "-t", "tmpfs", "rxraft-probe", tmpdir()]).status === 0;
}

/** A tmpfs mounted on a node's directory. The files are copied to it at the start, and back at the end. */
export class SmallDisk {
  readonly #directory: string;
  readonly #guard: Guard;

  private constructor(directory: string, guard: Guard) {
    this.#directory = directory;
    this.#guard = guard;
  }

  /** Returns null if this process can't mount a tmpfs. Mounting needs Linux and root. */
  static async below(path: string, guard: Guard): Promise<SmallDisk | null> {
    const directory = resolve(path);
    const aside = asideOf(directory);
    renameSync(directory, aside);
    mkdirSync(directory);
    guard.watch(directory);
    try {
      await run("mount", ["-t", "tmpfs", "-o", `size=${ROOMY_BYTES},mode=700`, "rxraft-chaos", directory]);
    } catch {
      guard.forget(directory);
      rmSync(directory, { recursive: true });
      renameSync(aside, directory);
      return null;
    }
    copyFiles(aside, directory);
    rmSync(aside, { recursive: true });
    return new SmallDisk(directory, guard);
  }

  /** Shrinks the disk until about this many bytes are free. */
  async leave(bytes: number): Promise<void> {
    let room = bytes;
    for (let tries = 1; ; tries += 1) {
      const used = this.#usedBytes();
      try {
        await run("mount", ["-o", `remount,size=${used + room}`, this.#directory]);
        return;
      } catch (error) {
        if (tries === MAX_TRIES) throw error;
        room += Math.max(0, this.#usedBytes() - used);
      }
    }
  }

  /** Copies the files back and unmounts the tmpfs. No process may use it at that moment. */
  async end(): Promise<void> {
    const aside = asideOf(this.#directory);
    copyFiles(this.#directory, aside);
    await run("umount", [this.#directory]);
    this.#guard.forget(this.#directory);
    rmSync(this.#directory, { recursive: true });
    renameSync(aside, this.#directory);
  }

  #usedBytes(): number {
    const { blocks, bfree, bsize } = statfsSync(this.#directory);
    return (blocks - bfree) * bsize;
  }
}

function asideOf(directory: string): string {
  return `${directory}.aside`;
}
