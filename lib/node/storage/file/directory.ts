import { createHash, randomInt, randomUUID } from "node:crypto";
import { connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { crc32 } from "node:zlib";
import { STOP_BEFORE_RELOAD } from "../../../base/development-advice.js";
import { OutdatedError, StorageError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import type { StorageIdentity } from "../../../base/ports.js";
import type { Incarnation } from "../../../core/entry.js";
import type { Move } from "../../../core/move.js";
import { damage } from "./damage.js";
import { DIRECTORY_MODE, FILE_MODE, type Files, POOL, syncHandle, withFile } from "./disk.js";
import { orNullOn } from "./shortages.js";

const HELD = "lock-";
const STARTING = "starting-";
/** Either prefix, the process id, and a random part. Any other file belongs to the user. */
const SOCKET_NAME = /^(lock|starting)-\d+-[\da-f]{8}$/;
/** The path of a Unix socket can have up to 104 bytes on macOS and 108 bytes on Linux. */
const MAX_SOCKET_PATH_BYTES = 100;

/**
 * Locks a directory, so that only one `FileStorage` on this machine uses it.
 *
 * The lock is a Unix socket in the directory. The holder of the lock listens on the socket, and other processes test
 * the lock by connecting to the socket. When the holder dies, even by `kill -9`, the kernel closes the socket. The
 * socket's file remains, but connections to it are refused: the file is "dead". (Node.js has no `flock`. A PID file
 * would not work, because each container numbers its processes separately.)
 *
 * A socket with a fixed name would be unsafe: two processes could both find its file dead, and both replace it.
 * Instead, each process "announces" itself by creating a socket with a unique name. Then it looks for the `lock-…`
 * sockets of other processes, and withdraws if one of them is alive:
 *
 * ```
 * A  announce ───── look ── sees B: withdraw
 * B        announce ───── look ── sees A: withdraw
 * ```
 *
 * Two processes can't both get the lock: if B announces itself after A, then B always sees A. If two processes start at
 * the same moment, both may withdraw.
 *
 * A new socket looks dead until it is listening. So it is created as `starting-…`, and is renamed to `lock-…` only once
 * it is listening. A `lock-…` file that refuses connections is therefore really dead.
 *
 * On Windows the lock is a named pipe, which can have only one owner.
 */
export class DirectoryLock {
  private constructor(
    private readonly server: Server,
    /** The path of the socket file; null for a named pipe. */
    private readonly file: string | null,
    private readonly files: Files,
  ) {}

  /** @throws {StorageError} when the directory is in use, is on a network file system, or can't hold a socket. */
  static async acquire(directory: string, files: Files): Promise<DirectoryLock> {
    if (process.platform === "linux") await refuseNetworkFileSystem(directory, files);
    if (process.platform !== "win32") return await DirectoryLock.#acquireSocket(directory, files);
    const path = (await files.realpath(directory)).toLowerCase();
    const name = createHash("sha256").update(path).digest("hex").slice(0, 32);
    return new DirectoryLock(await listen(`\\\\.\\pipe\\rxraft-${name}`, directory), null, files);
  }

  async release(): Promise<void> {
    try {
      if (this.file !== null) await this.files.rm(this.file, { force: true });
    } finally {
      // Closing the server frees the lock, even if the file could not be removed.
      await new Promise<void>((resolve) => this.server.close(() => resolve()));
    }
  }

  static async #acquireSocket(directory: string, files: Files): Promise<DirectoryLock> {
    const id = `${process.pid}-${randomUUID().slice(0, 8)}`;
    const short = await shortPath(directory, `${STARTING}${id}`, files);
    try {
      const server = await listen(join(short.path, `${STARTING}${id}`), directory);
      const lock = new DirectoryLock(server, join(directory, `${HELD}${id}`), files);
      try {
        await files.rename(join(directory, `${STARTING}${id}`), join(directory, `${HELD}${id}`));
        await removeStaleSockets(directory, short.path, `${HELD}${id}`, files);
        return lock;
      } catch (error) {
        await lock.release();
        if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
        // Another process got the lock first. It mistook our `starting-…` socket for a dead file and removed it.
        throw new StorageError(
          "open",
          `${directory} was being opened by another process at the same moment; try again`,
          { cause: error },
        );
      }
    } finally {
      await short.dispose();
    }
  }
}

const NETWORK_FILE_SYSTEMS =
  /^(nfs4?|cifs|smb3|ceph|afs|lustre|gfs2|ocfs2|gpfs|beegfs|fuse\.(sshfs|glusterfs|ceph(-fuse)?|juicefs|s3fs|gcsfuse|rclone))$/;

/**
 * Throws if the directory is on a network file system. The lock doesn't work across machines: a second machine can't
 * connect to the socket, and would conclude that the directory is free.
 */
async function refuseNetworkFileSystem(directory: string, files: Files): Promise<void> {
  const mounts = await fromProc(files.readFile("/proc/self/mounts", "utf8"));
  const type = fileSystemOf(await files.realpath(directory), mounts ?? "");
  if (!NETWORK_FILE_SYSTEMS.test(type)) return;
  throw new StorageError(
    "open",
    `${directory} is on a network file system (${type}), where two machines could open it at once and destroy the log; use a local disk or a block volume`,
  );
}

/**
 * Returns the file system type of the innermost mount that contains `path`. Each line of `mounts` begins with
 * `<device> <mount point> <type>`.
 */
function fileSystemOf(path: string, mounts: string): string {
  let found = { place: "", type: "" };
  for (const line of mounts.split("\n")) {
    const [, escaped = "", type = ""] = line.split(" ");
    const place = escaped.replace(/\\(\d{3})/g, (_, octal: string) => String.fromCharCode(parseInt(octal, 8)));
    if (place.length >= found.place.length && `${path}/`.startsWith(join(place, "/"))) found = { place, type };
  }
  return found.type;
}

/** Awaits a file call on `/proc`. Returns null if the system has no `/proc`, or if a sandbox hides it. */
function fromProc<T>(call: Promise<T>): Promise<T | null> {
  return orNullOn(call, "ENOENT", "EACCES", "EPERM", "ERR_ACCESS_DENIED");
}

/**
 * Checks that no other `lock-…` socket is alive, then removes the dead socket files.
 * @throws {StorageError} when another `DirectoryLock` holds the directory.
 */
async function removeStaleSockets(directory: string, shortPath: string, own: string, files: Files): Promise<void> {
  const others = (await files.readdir(directory)).filter((name) => name !== own && SOCKET_NAME.test(name));
  const alive = await Promise.all(others.map((name) => isListening(join(shortPath, name))));
  const holder = others.find((name, i) => name.startsWith(HELD) && alive[i] === true);
  if (holder !== undefined) {
    const id = holder.slice(HELD.length).split("-")[0] ?? "";
    throw new StorageError("open", `${directory} ${describeHolder(id)}`);
  }
  // This process now holds the lock, so it may remove dead files. A socket that another process has just created also
  // looks dead until it listens. Removing that socket is harmless: the other process can't get the lock anyway.
  for (const [i, name] of others.entries())
    if (alive[i] === false) await files.rm(join(directory, name), { force: true });
}

/** A seed script that took another directory would fill another database. */
const HOW_TO_REACH_DATA =
  "To work on its data, stop that process first, or go through it with a client or, for SQLite, with `rxraft sql`. Only another member needs a directory of its own";

/** An equal process id is no proof, because each container numbers its processes separately. */
function describeHolder(id: string): string {
  return id === String(process.pid)
    ? `is in use by process ${id}, which is this process, unless another container shares the directory. Each node needs a directory of its own. ${STOP_BEFORE_RELOAD}`
    : `is in use by process ${id}. ${HOW_TO_REACH_DATA}`;
}

/**
 * Tests a socket by connecting to it. Returns false only if the connection is refused or the file is missing. After any
 * other error, such as a full backlog or a denied permission, returns true, because a process may still be listening.
 */
function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path);
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", (error: NodeJS.ErrnoException) =>
      resolve(error.code !== "ECONNREFUSED" && error.code !== "ENOENT"),
    );
  });
}

async function listen(path: string, directory: string): Promise<Server> {
  const server = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve, reject) => {
    // Use `on`, not `once`: the server may emit more errors later, if it has no file descriptor for a connection. An
    // `error` event without a listener would crash the process.
    server.on("error", (error: NodeJS.ErrnoException) => {
      const problem =
        error.code === "EADDRINUSE"
          ? `is in use by a node of this process or of another. ${HOW_TO_REACH_DATA}. ${STOP_BEFORE_RELOAD}`
          : `can't be locked (${error.message}); it must be on a local file system that allows sockets`;
      reject(new StorageError("open", `${directory} ${problem}`, { cause: error }));
    });
    // Without `exclusive`, the primary of `node:cluster` would open the socket, and pm2 would take the worker for ready.
    server.listen({ path, exclusive: true }, resolve);
  });
  server.unref(); // the lock alone does not keep the process running
  return server;
}

/**
 * Returns a path to `directory` that is short enough for a socket. On Linux, a long path is shortened by opening the
 * directory and using `/proc/self/fd/<descriptor>`. Other systems need a symbolic link in the temporary directory.
 */
async function shortPath(
  directory: string,
  name: string,
  files: Files,
): Promise<{ readonly path: string; dispose(): Promise<void> }> {
  if (Buffer.byteLength(join(directory, name)) <= MAX_SOCKET_PATH_BYTES)
    return { path: directory, dispose: async () => undefined };
  if ((await fromProc(files.realpath("/proc/self/fd"))) !== null) {
    const handle = await files.open(directory, "r");
    return { path: `/proc/self/fd/${handle.fd}`, dispose: () => handle.close() };
  }
  const parent = await files.mkdtemp(join(tmpdir(), "rxraft-"));
  const path = join(parent, "d");
  await files.symlink(await files.realpath(directory), path);
  return { path, dispose: () => files.rm(parent, { recursive: true, force: true }) };
}

export const IDENTITY_FILE = "rxraft.json";

/** The content of `rxraft.json`. */
interface StoredIdentity extends StorageIdentity {
  readonly incarnation: Incarnation;
}

/** The version of a new directory. Raise it when older builds can't read what this build writes. */
const FORMAT_VERSION = 3;
/** The version of a directory that has held a checkpoint. Older builds would take that for the whole state. */
const CHECKPOINT_FORMAT_VERSION = 4;

/**
 * Reads `rxraft.json`, which names the directory's version, the cluster and the node. Returns null if the file is missing.
 * When a directory is initialised, this file is written last. Future versions of rxraft must keep the field
 * `formatVersion`, so that every version can tell whether it can read a directory.
 * @throws {CorruptLogError} when the file is damaged
 * @throws {StorageError} when the directory has another version
 */
export async function readIdentity(file: string, files = POOL): Promise<StoredIdentity | null> {
  const text = await readText(file, files);
  if (text === null) return null;
  const { formatVersion, clusterId, nodeId, incarnation, checksum } = parse(text);
  // Check the version first, because other versions may have other fields.
  if (formatVersion === 2) throw new OldFormatError(file);
  if (typeof formatVersion === "number" && formatVersion > CHECKPOINT_FORMAT_VERSION)
    throw new OutdatedError(CHECKPOINT_FORMAT_VERSION, formatVersion, null, file);
  const version = formatVersion === CHECKPOINT_FORMAT_VERSION ? formatVersion : FORMAT_VERSION;
  if (typeof formatVersion === "number" && formatVersion !== version) throw olderVersion(file, formatVersion);
  const isComplete = typeof clusterId === "string" && typeof nodeId === "string" && typeof incarnation === "number";
  if (!isComplete || checksum !== checksumOf({ clusterId, nodeId, incarnation }, version)) {
    throw damage("identity", null, `${file} does not match its checksum`);
  }
  return { clusterId, nodeId, incarnation };
}

/** The directory has a version that a node migrates when it starts (open/directory-v2/directory.ts). */
export class OldFormatError extends StorageError {
  constructor(file: string) {
    super(
      "open",
      `${file} has version 2, which an older rxraft wrote. Only a node can migrate it, because that takes its state machine and its codec: start the node once on this directory, stop it, and try again. The migration needs no other node`,
    );
  }
}

/** Writes `rxraft.json` for a new directory, with a new incarnation (a random number that identifies the data). */
export async function createIdentity(
  file: string,
  { clusterId, nodeId }: StorageIdentity,
  files: Files,
): Promise<StoredIdentity> {
  const identity = { clusterId, nodeId, incarnation: randomIncarnation() };
  await replaceFile(file, identityText(identity, FORMAT_VERSION), files);
  return identity;
}

/** Raises the version of a directory, unless that was done before. Call it before a checkpoint is published. */
export async function allowCheckpoints(directory: string, files: Files): Promise<void> {
  const file = join(directory, IDENTITY_FILE);
  const identity = await readIdentity(file, files);
  if (identity === null) throw damage("identity", null, `${file} is missing`);
  const text = identityText(identity, CHECKPOINT_FORMAT_VERSION);
  if ((await readText(file, files)) !== text) await replaceFile(file, text, files);
}

function identityText(identity: StoredIdentity, formatVersion: number): string {
  const content = { format: "rxraft", formatVersion, ...identity, checksum: checksumOf(identity, formatVersion) };
  return `${JSON.stringify(content, null, 2)}\n`;
}

export function randomIncarnation(): Incarnation {
  return randomInt(1, 2 ** 47);
}

/** @throws {StorageError} when the directory belongs to another node or cluster. */
export function checkIdentity(found: StorageIdentity, wanted: StorageIdentity, directory: string): void {
  for (const key of ["clusterId", "nodeId"] as const) {
    if (found[key] === wanted[key]) continue;
    const ofRestore = `. If rxraft restore has just made the directory, restore into an empty one with --cluster-id ${wanted.clusterId}`;
    throw new StorageError(
      "open",
      `${directory} belongs to ${key} ${found[key]}, not ${wanted[key]}; correct the ${key} if this is the node's data, or else give this node a directory of its own${key === "clusterId" ? ofRestore : ""}`,
    );
  }
}

function olderVersion(file: string, version: number): StorageError {
  return new StorageError(
    "open",
    `${file} has version ${version}, but this build reads and writes version ${FORMAT_VERSION}; it was written by an older rxraft: go back to that version and keep this directory. To upgrade, start a new cluster in other directories, and let a client copy the data to it`,
  );
}

function checksumOf({ clusterId, nodeId, incarnation }: StoredIdentity, formatVersion: number): number {
  return crc32(`${formatVersion}\n${clusterId}\n${nodeId}\n${incarnation}`);
}

export function parse(text: string): Readonly<Record<string, unknown>> {
  try {
    return fieldsOf(JSON.parse(text));
  } catch {
    return {};
  }
}

export const MOVE_FILE = "addresses.json";

/**
 * Reads the addresses that `rxraft recover --addresses` has stored. Returns null if there are none.
 * @throws {StorageError} when the file is damaged
 */
export async function readMove(directory: string, files: Files): Promise<Move | null> {
  const file = join(directory, MOVE_FILE);
  const text = await readText(file, files);
  if (text === null) return null;
  const { move = null, checksum } = parse(text);
  if (checksum === crc32(JSON.stringify(move))) return move as Move;
  throw new StorageError(
    "open",
    `${file} does not match its checksum; it holds only addresses: move this one file aside, and repeat rxraft recover --addresses`,
  );
}

export function writeMove(directory: string, move: Move): Promise<void> {
  const content = { move, checksum: crc32(JSON.stringify(move)) };
  return replaceFile(join(directory, MOVE_FILE), `${JSON.stringify(content, null, 2)}\n`, POOL);
}

/** Returns null if the file is missing. */
export function readText(file: string, files: Files): Promise<string | null> {
  return orNullOn(files.readFile(file, "utf8"), "ENOENT");
}

/**
 * Creates a directory and its parents, durably, if they are missing. Node's `recursive: true` is not used, because it
 * loops for ever where a file system answers ENOENT although the parent exists, as /proc does.
 */
export async function makeDirectory(directory: string, files: Files): Promise<void> {
  const parent = dirname(directory);
  const isNew = await makeOneDirectory(directory, files).catch(async (error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT" || parent === directory) throw error;
    await makeDirectory(parent, files);
    return makeOneDirectory(directory, files);
  });
  if (isNew) await syncDirectory(parent, files);
}

/** Depending on the system, `mkdir` fails with one of these codes if the directory exists. */
const MAY_EXIST: readonly unknown[] = ["EEXIST", "EISDIR", "EPERM", "EACCES", "EROFS"];

/** Returns false if the directory exists already. */
async function makeOneDirectory(directory: string, files: Files): Promise<boolean> {
  try {
    await files.mkdir(directory, { mode: DIRECTORY_MODE });
    return true;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (!MAY_EXIST.includes(code)) throw error;
    await files.readdir(directory).catch((reason: unknown) => {
      // If something has this name but can't be read, that is the more telling error.
      throw code === "EEXIST" ? reason : error;
    });
    return false;
  }
}

/** Makes creations, renames and removals inside a directory durable. */
export async function syncDirectory(directory: string, files = POOL): Promise<void> {
  // On Windows, a directory can't be synced and doesn't need to be.
  if (process.platform === "win32") return;
  // Some file systems, such as the shared folders of virtual machines, have no such call. That is no failure of the disk.
  await withFile(files.open(directory, "r"), (handle) => orNullOn(syncHandle(handle), "EINVAL", "ENOTSUP"));
}

/** Replaces a file. After a crash, the file has either the old content or the new content. */
export async function replaceFile(file: string, content: string, files: Files): Promise<void> {
  const temporary = `${file}.tmp`;
  try {
    await withFile(files.open(temporary, "w", FILE_MODE), async (handle) => {
      await handle.writeFile(content);
      await syncHandle(handle);
    });
    await files.rename(temporary, file);
  } catch (error) {
    await files.rm(temporary, { force: true });
    throw error;
  }
  await syncDirectory(dirname(file), files);
}

/** Runs all steps in order, even if some of them fail. Then throws the first error. */
export async function doAll(steps: readonly (() => Promise<unknown>)[]): Promise<void> {
  const errors: unknown[] = [];
  for (const step of steps) await step().catch((error: unknown) => errors.push(error));
  if (errors.length > 0) throw errors[0];
}
