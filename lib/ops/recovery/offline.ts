import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { anything, callback, checked, rule, whole } from "../../base/check.js";
import { isCheckpoint } from "../../base/checkpoint.js";
import { ConfigError, CorruptLogError, StorageError } from "../../base/errors.js";
import { type PeersOption, withParsedPeers } from "../../base/peers-option.js";
import type { ExportedSnapshot, IdentifiedState, RecoveredState, Storage, StorageIdentity } from "../../base/ports.js";
import { printable } from "../../base/printable.js";
import { findSnapshotDamage } from "../../base/snapshot-damage.js";
import { holdsEntry } from "../../base/stored-commit.js";
import { type Ancestry, ancestryAfter } from "../../core/ancestry.js";
import {
  type Configuration,
  encodeConfiguration,
  isVoter,
  type LockWait,
  membersOf,
  NO_CONFIGURATION,
  type NodeInfo,
} from "../../core/configuration.js";
import { type Entry, type Incarnation, isValidId, type NodeId, type Term } from "../../core/entry.js";
import { withLabels } from "../../core/history-conflict.js";
import { jumpMarker } from "../../core/index-jump.js";
import { isRecord } from "../../core/is-record.js";
import { type NewNode, planChange, sizeFault } from "../../core/membership.js";
import { withMove } from "../../core/move.js";
import { FORMAT, MIN_FORMAT, versionsOf } from "../../core/versions.js";
import { addressProblems, httpProblems } from "../../node/transport/tcp/addresses.js";
import { FileStorage } from "../../node/storage/file.js";
import { IDENTITY_FILE, randomIncarnation, readIdentity, writeMove } from "../../node/storage/file/directory.js";
import { prepareReplacement } from "../../node/storage/file/replacement.js";
import { lastConfigurationOf } from "../../node/storage/log-summary.js";
import { userPath } from "../../node/storage/user-path.js";
import { TTL_MS } from "../../store/coordination/claim.js";
import { openBackup } from "./backup.js";
import { nextHistoryStart, refuseClockBefore } from "./history-start.js";
import { longestTtlInLog, longestTtlOf, planLockWait } from "./lock-wait.js";
import { claimsInSnapshot } from "./snapshot-claims.js";

/** The log is copied in parts of this size. */
const COPY_BYTES = 4 << 20;

export interface RecoveryOptions {
  /**
   * Called with a human-readable description of what will happen and what may be lost. If `confirm` returns false, the
   * recovery changes nothing and resolves with false. Default: the recovery goes ahead without asking.
   */
  readonly confirm?: (statement: string) => boolean | Promise<boolean>;
}

export interface NewHistoryOptions extends RecoveryOptions {
  /**
   * For this long after its start, the new cluster grants no lock, because the data may not know its holder. From 0 to
   * 3 600 000. Default: the longest TTL in the data, and at least 10 000.
   */
  readonly lockWaitMs?: number | undefined;
}

const RECOVERY_OPTIONS = { confirm: callback<Required<RecoveryOptions>["confirm"]>(() => true) };
const NEW_HISTORY_OPTIONS = { ...RECOVERY_OPTIONS, lockWaitMs: whole({ min: 0, max: TTL_MS.max }, undefined) };
const RESTORE_OPTIONS = {
  id: anything(undefined),
  peers: anything(undefined),
  dataDir: anything(undefined),
  clusterId: rule("1–64 of A–Z a–z 0–9 . _ -", (value) => typeof value === "string" && isValidId(value), "rxraft"),
  ...NEW_HISTORY_OPTIONS,
};

/**
 * Updates the members' addresses in the data directory of a stopped node. Call it on every node with the same
 * addresses. No data is lost. Unlisted members keep their addresses. Any `metadata` is merged into the member's
 * existing metadata.
 * @throws {StorageError} if the node is running, or the directory has no data.
 * @throws {ConfigError} if an id or an address is not valid.
 */
export async function recoverAddresses(
  dataDir: string,
  addresses: Readonly<Record<NodeId, string | Pick<NodeInfo, "address" | "metadata">>>,
  options: RecoveryOptions = {},
): Promise<boolean> {
  const { confirm } = checked(options, RECOVERY_OPTIONS);
  const given = checkedNodes("addresses", addresses);
  dataDir = userPath("dataDir", dataDir);
  const identity = await ownerOf(dataDir);
  return withStorage(dataDir, identity, async (_, state) => {
    const stored = lastConfiguration(dataDir, state);
    const before = withMove(stored, state.move ?? null);
    const members = membersOf(stored);
    const unknown = Object.keys(given).filter((id) => !members.includes(id));
    if (unknown.length === Object.keys(given).length)
      throw new ConfigError([
        { option: "addresses", value: unknown.join(), allowed: `ids from ${members.join(", ")}` },
      ]);
    const moves = stored.identity?.moves ?? 0;
    // The new addresses are saved outside the log, as a numbered "move" that overrides the addresses in the log
    // (core/move.ts). The move leaves out each member whose address and metadata are the same as in the log. This
    // node's log may be behind: a later entry may change that member's address, and the move must not undo the change.
    const all = { ...(before === stored ? {} : state.move?.nodes), ...given };
    const moved = withMove(stored, { number: moves + 1, nodes: all });
    const nodes = Object.fromEntries(
      Object.entries(all).filter(
        ([id]) => !members.includes(id) || !isDeepStrictEqual(moved.nodes[id], stored.nodes[id]),
      ),
    );
    const after = withMove(stored, { number: moves + 1, nodes });
    const tooLarge = sizeFault(stored, after);
    if (tooLarge !== null)
      throw new ConfigError([{ option: "addresses", value: addresses, allowed: `less, because ${tooLarge}` }]);
    const statement = [
      `Node ${identity.nodeId} in ${dataDir} gets these addresses:`,
      ...members.map((id) => `  ${id}  ${addressChange(before.nodes[id], after.nodes[id])}`),
      ...unknown.map((id) => `  ${id}  is not a member as far as this node knows; check the id`),
      "No data is lost. Give every other node the same addresses before you start it.",
      "If this directory is a copy, the original must never run again.",
    ];
    if (!(await confirm(statement.join("\n")))) return false;
    // A script may repeat this command. So skip the write if a leader has already written the previous move to the log,
    // and the new move would change nothing.
    if (moves === 0 || before !== stored || !isDeepStrictEqual(after, stored))
      await writeMove(dataDir, { number: moves + 1, nodes });
    return true;
  });
}

function addressChange(before: NodeInfo | undefined, after: NodeInfo | undefined): string {
  const [from = "", to = ""] = [before?.address, after?.address];
  return printable(from === to ? `${to} (unchanged)` : `${to} (was ${from})`);
}

/**
 * Recovers a cluster after a majority of the voters have permanently lost their data. Starts a new cluster from the
 * data of one stopped node. **Acknowledged writes that never reached this node are lost.**
 *
 * The new cluster gets a new random id, called its "history". It therefore refuses nodes that still have the old
 * cluster's data. The other members rejoin with empty directories, and writes are refused until a majority has.
 *
 * Terms and indexes go on above all that the old cluster can have used. For that, the node replaces its log with a
 * snapshot at its next start.
 *
 * The database of a state machine on disk stays in place, and the node goes on with it.
 *
 * The old data is kept in a folder inside `dataDir`. The switch to the new data is atomic, even if the process crashes.
 *
 * With `snapshotPolicy: null`, a survivor that has no snapshot keeps its whole log. It uses the indexes of lost entries
 * again, so the ids of transitions repeat too. The keys of a pipe don't.
 *
 * The cluster keeps its agreed versions.
 *
 * @throws {StorageError} if the node is running, or the directory has no data.
 * @throws {CorruptLogError} if data of this node is damaged, and neither its snapshot nor its log replaces it.
 */
export async function recoverLostMajority(dataDir: string, options: NewHistoryOptions = {}): Promise<boolean> {
  const { confirm, lockWaitMs } = checked(options, NEW_HISTORY_OPTIONS);
  dataDir = userPath("dataDir", dataDir);
  const identity = await ownerOf(dataDir);
  const { nodeId: id } = identity;
  const isConfirmed = await withStorage(dataDir, identity, async (storage, state) => {
    const old = withMove(lastConfiguration(dataDir, state), state.move ?? null);
    if (!Object.hasOwn(old.nodes, id))
      throw new StorageError("recover", `the log of ${id} does not list ${id} as a member; use another node's data`);
    const locks = planLockWait(lockWaitMs, await longestTtlIn(storage, state));
    const statement = [
      `Node ${id} in ${dataDir} begins a new history as the only voter.`,
      `Its log ends with entry ${state.lastLog.index} of term ${state.lastLog.term}.`,
      `MAY BE LOST: every acknowledged write that has not reached ${id}. Unacknowledged writes in its log take effect.`,
      `If a majority of ${old.voters.join(", ")} can start with their data, start them instead: that loses nothing.`,
      "Otherwise stop all nodes, and recover only the node whose last entry has the highest term. If several tie, choose the one with the highest entry number.",
      "Neither rule holds if members have started from old copies of their directories: then recover the node whose writes you need.",
      ...howOthersJoin(membersOf(old).filter((member) => member !== id)),
      ...locks.statement,
      `The old data of ${id} is kept in ${join(dataDir, "before-recovery-…")}.`,
      ...((await holdsCheckpoint(storage)) ? [KEEP_THE_DATABASE] : []),
    ];
    if (!(await confirm(statement.join("\n")))) return false;
    const start = await nextHistoryStart({ index: state.lastLog.index + 1, term: state.hardState.term });
    const afterIndex = state.lastLog.index;
    const ancestry = old.identity === undefined ? [] : ancestryAfter(old.identity, afterIndex);
    const configuration = newHistory(old, id, state.incarnation, { ...locks.wait, afterIndex }, ancestry);
    const marker = jumpMarker(state.lastLog.index + 1, configuration, start);
    await prepareReplacement(dataDir, start.term, (folder) =>
      withStorage(folder, identity, async (copy) => {
        await setTerm(copy, state, start.term);
        await copyData(storage, state, copy, configuration);
        await copy.append({ id: 0, hardState: null, truncateAfter: null, entries: [marker] });
      }),
    );
    return true;
  });
  if (isConfirmed) await withStorage(dataDir, identity, async () => undefined); // opening swaps in the new data
  return isConfirmed;
}

const KEEP_THE_DATABASE =
  "The state is in a database. Leave it in place: the node goes on with it. The old data is of use only with a copy of the database as it is now. On the other members, move the databases aside too.";

async function holdsCheckpoint(storage: Storage): Promise<boolean> {
  try {
    const snapshot = await storage.readSnapshot();
    return snapshot !== null && (await isCheckpoint(snapshot.chunks));
  } catch (error) {
    if (error instanceof CorruptLogError) return false; // `copyData` judges the damage
    throw error;
  }
}

async function longestTtlIn(storage: Storage, state: RecoveredState): Promise<number> {
  const snapshot = await usableSnapshot(storage, state);
  let longest = snapshot === null ? 0 : longestTtlOf(await claimsInSnapshot(snapshot.chunks));
  for await (const entries of logAfter(snapshot, storage, state)) longest = Math.max(longest, longestTtlInLog(entries));
  return longest;
}

/**
 * Copies the snapshot and the log, replacing every configuration in them with `configuration`. The old configurations
 * carry the old cluster's identity. If a member received an old configuration while catching up, it would adopt the old
 * identity and then refuse the new leader.
 */
async function copyData(
  from: Storage,
  state: RecoveredState,
  to: Storage,
  configuration: Configuration,
): Promise<void> {
  const snapshot = await usableSnapshot(from, state);
  if (snapshot !== null)
    await to.saveSnapshot({ ...snapshot.meta, configuration }, snapshot.chunks, { replaceLog: true });
  const payload = encodeConfiguration(configuration);
  for await (const read of logAfter(snapshot, from, state)) {
    const entries = read.map((entry) => (entry.kind === "configuration" ? { ...entry, payload } : entry));
    await to.append({ id: 0, hardState: null, truncateAfter: null, entries });
  }
}

/** A log that is still whole takes the place of a damaged snapshot. */
async function usableSnapshot(storage: Storage, { compacted }: RecoveredState): Promise<ExportedSnapshot | null> {
  return compacted.index === 0 && (await findSnapshotDamage(storage)) !== null ? null : storage.readSnapshot();
}

async function* logAfter(
  snapshot: ExportedSnapshot | null,
  storage: Storage,
  { lastLog }: RecoveredState,
): AsyncGenerator<readonly Entry[]> {
  for (let next = (snapshot?.meta.last.index ?? 0) + 1; next <= lastLog.index;) {
    const entries = await storage.read(next, lastLog.index, COPY_BYTES);
    next += entries.length;
    yield entries;
  }
}

export interface RestoreOptions extends NewHistoryOptions {
  /**
   * The node that gets the backup. Its id must sort first among the ids in `peers`. Without this rule, a script that
   * restores the backup on every machine would create several separate clusters.
   */
  readonly id: NodeId;
  /** All nodes of the new cluster, this node included. Their ids and addresses may differ from the old cluster's. */
  readonly peers: PeersOption;
  /** The node's directory. It must hold no data. Created if it does not exist. */
  readonly dataDir: string;
  /** The name of the new cluster. Default `rxraft`. */
  readonly clusterId?: string;
}

/**
 * Starts a new cluster from a backup. **Every write after the backup is lost.** Call it on one node only. The other
 * nodes join with empty directories, and writes are refused until a majority has. A crash leaves no partial state.
 *
 * After a restore, the agreed version `machine` shows 0 until all members have joined,
 * but actions of any version that the cluster had already used work at once.
 *
 * @throws {StorageError} if the backup is damaged, the directory has data or is in use, or the clock is more than a minute
 * before the time at which the backup was taken.
 * @throws {ConfigError} if an option is wrong.
 */
export async function restoreBackup(file: string, options: RestoreOptions): Promise<boolean> {
  const { clusterId, confirm, lockWaitMs } = checked(options, RESTORE_OPTIONS);
  const { id, peers } = withParsedPeers(options);
  const dataDir = userPath("dataDir", options.dataDir);
  file = userPath("file", file);
  const nodes = checkedNodes("peers", peers);
  const [first = "", ...others] = Object.keys(nodes).sort();
  if (id !== first) {
    const allowed = `"${first}", the id that sorts first among the peers. Restore the backup only there, and start the other nodes with empty directories`;
    throw new ConfigError([{ option: "id", value: id, allowed }]);
  }

  const owner = await readIdentity(join(dataDir, IDENTITY_FILE));
  if (owner !== null) await withStorage(dataDir, owner, async (_, state) => requireEmpty(dataDir, state));
  const { info, agreedFormat, clusterId: savedId, ancestry, state: chunks } = await openBackup(file);
  refuseClockBefore(info.takenAt);
  const versions = { machine: 0, format: Math.min(FORMAT, agreedFormat) };
  const locks = planLockWait(lockWaitMs, longestTtlOf(await claimsInSnapshot(chunks())));
  const { last, takenAt } = info;
  const statement = [
    `Node ${id} in ${dataDir} begins a new cluster with the state of ${file}.`,
    `The backup was taken at ${takenAt}. It ends with entry ${last.index} of term ${last.term}.`,
    describeClusterId(clusterId, savedId),
    "LOST: every write after this entry. If a node still has newer data, rxraft recover --lost-majority loses less.",
    "Stop all nodes of the old cluster first.",
    ...howOthersJoin(others),
    ...locks.statement,
  ];
  if (!(await confirm(statement.join("\n")))) return false;
  await withStorage(dataDir, { clusterId, nodeId: id }, async (storage, state) => {
    requireEmpty(dataDir, state); // the node may have run while `confirm` waited
    const members = { ...NO_CONFIGURATION, voters: [id, ...others], nodes, versions };
    const lockWait = { ...locks.wait, afterIndex: last.index };
    const configuration = newHistory(members, id, state.incarnation, lockWait, ancestry);
    const start = await nextHistoryStart({ index: last.index, term: Math.max(last.term, state.hardState.term) });
    await setTerm(storage, state, start.term);
    await storage.saveSnapshot({ last: start, configuration, configurationIndex: start.index }, chunks(), {
      replaceLog: true,
    });
  });
  return true;
}

function describeClusterId(id: string, savedId: string | null): string {
  if (savedId === null)
    return `The new clusterId is "${id}". If your nodes run with another, give that as --cluster-id, or as the option clusterId.`;
  if (savedId === id) return `The clusterId stays "${id}".`;
  return (
    `ANOTHER CLUSTER ID: the backup comes from the cluster "${savedId}", but the new clusterId is "${id}". Check that this is the right backup. ` +
    `If your nodes run with "${savedId}", give that as --cluster-id, or as the option clusterId.`
  );
}

function requireEmpty(dataDir: string, { lastLog }: RecoveredState): void {
  if (lastLog.index > 0)
    throw new StorageError("restore", `the directory ${dataDir} has data; move it aside, or use another directory`);
}

/**
 * Builds the first configuration of the recovered cluster, with a new identity. `id` is the only voter. The other
 * former voters are learners until they catch up. The agreed versions stay, because the data may need them. The format
 * rises to `MIN_FORMAT` here, because agreeing on it would need every member.
 */
function newHistory(
  old: Configuration,
  id: NodeId,
  incarnation: Incarnation,
  lockWait: LockWait,
  ancestry: Ancestry,
): Configuration {
  const learners = membersOf(old).filter((member) => member !== id);
  const nodes = { ...old.nodes };
  for (const [member, info] of Object.entries(nodes))
    if (member !== id && isVoter(old, member)) nodes[member] = { ...info, autoPromote: true };
  const identity = {
    history: randomIncarnation(),
    incarnations: { [id]: incarnation },
    ancestry,
    ...(lockWait.ms > 0 && { lockWait }),
  };
  const { machine, format } = versionsOf(old);
  const versions = { machine, format: Math.max(format, MIN_FORMAT) };
  const first = { voters: [id], votersOutgoing: [], learners, nodes, identity, versions };
  return withLabels(first, [id, ...learners.filter((member) => nodes[member]?.autoPromote === true)]);
}

function howOthersJoin(learners: readonly NodeId[]): string[] {
  if (learners.length === 0) return [];
  return [
    `The other members (${learners.join(", ")}) join when they start with empty directories; move their old data aside.`,
    "Writes are refused until a majority of the voters has joined. Remove those that are gone for good with rxraft member remove.",
  ];
}

function setTerm(storage: Storage, { hardState }: RecoveredState, term: Term): Promise<void> {
  return storage.append({ id: 0, hardState: { ...hardState, term, votedFor: null }, truncateAfter: null, entries: [] });
}

/** @throws {ConfigError} if a node's id, settings or TCP address is invalid, or if two nodes share an address. */
function checkedNodes(option: string, given: Readonly<Record<NodeId, NewNode>>): Configuration["nodes"] {
  const plan = planChange(NO_CONFIGURATION, { voters: Object.keys(isRecord(given) ? given : {}), nodes: given });
  if ("refusal" in plan)
    throw new ConfigError([{ option, value: given, allowed: `ids with their addresses (${plan.refusal})` }]);
  const addresses = Object.entries(plan.target.nodes).map(([id, { address }]) => [id, address] as const);
  const problems = addressProblems(option, addresses, { allowsAnyPort: true });
  problems.push(...httpProblems(option, plan.target.nodes));
  if (problems.length > 0) throw new ConfigError(problems);
  return plan.target.nodes;
}

async function ownerOf(dataDir: string): Promise<StorageIdentity> {
  const identity = await readIdentity(join(dataDir, IDENTITY_FILE));
  if (identity !== null) return identity;
  throw new StorageError("recover", `${dataDir} is not a data directory: it has no ${IDENTITY_FILE}; check the path`);
}

/**
 * Opens the storage, calls `use`, and closes the storage. Meanwhile the directory is locked, so the node can't start.
 */
async function withStorage<T>(
  path: string,
  identity: StorageIdentity,
  use: (storage: Storage, state: IdentifiedState) => Promise<T>,
): Promise<T> {
  const storage = new FileStorage({ path });
  try {
    const state = await storage.open(identity);
    // `open` has taken back the mark of a clean stop. No node runs here, so the mark is still true.
    if (state.commit?.isFinal === true && holdsEntry(state, state.commit.last))
      storage.saveCommit(state.commit.last, true, state.commit.note, state.commit.applied);
    return await use(storage, state);
  } finally {
    await storage.close();
  }
}

function lastConfiguration(dataDir: string, state: RecoveredState): Configuration {
  const configuration = lastConfigurationOf(state);
  if (configuration !== undefined) return configuration;
  throw new StorageError("recover", `${dataDir} has no data; recover the nodes that have data, then start this node`);
}
