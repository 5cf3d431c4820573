import { noChunks } from "../../base/chunks.js";
import { messageOf } from "../../base/errors.js";
import type { RecoveredState, Storage } from "../../base/ports.js";
import { type Configuration, decodeConfiguration, encodeConfiguration } from "../../core/configuration.js";
import type { Entry } from "../../core/entry.js";
import { type Application, OldSessions } from "./sessions.js";

/** The log is copied in parts of this size. */
const COPY_BYTES = 4 << 20;

/**
 * The history (see core/identity.ts) of every migrated cluster. Each node migrates alone, so a random number would split
 * the cluster. Without any, a member that has lost its data would take the others for empty, and found a second cluster.
 */
const OLD_HISTORY = 1;

/**
 * The old release let the state hold a `Buffer`, which takes format 1 today. Every build that migrates reads that format.
 * It is not `FORMAT`, because nodes that migrate with different builds must write the same bytes.
 */
const OLD_VERSIONS = { machine: 0, format: 1 };

/**
 * Copies the hard state, the log and the snapshot into an empty storage, in today's format. Indexes and terms stay. The
 * new bytes depend only on the old ones and on the application, so the logs of the nodes still match.
 * @throws {Error} that says what the application can't read, and what to do.
 */
export async function copyContents(
  from: Storage,
  { hardState, snapshot, compacted, lastLog }: RecoveredState,
  to: Storage,
  application: Application,
): Promise<void> {
  const sessions = new OldSessions(application);
  await to.append({ id: 0, hardState, truncateAfter: null, entries: [] });
  // An empty snapshot makes the new log begin where the old log begins. The real one replaces it below.
  if (snapshot !== null && compacted.index > 0)
    await to.saveSnapshot({ ...snapshot, last: compacted }, noChunks(), { replaceLog: true });

  for (let next = compacted.index + 1; next <= lastLog.index;) {
    const entries: Entry[] = [];
    for (const entry of await from.read(next, lastLog.index, COPY_BYTES)) entries.push(await newEntry(entry, sessions));
    await to.append({ id: 0, hardState: null, truncateAfter: null, entries });
    next += entries.length;
  }

  const old = await from.readSnapshot();
  if (old === null) return;
  const meta = { ...old.meta, configuration: newConfiguration(old.meta.configuration) };
  await to.saveSnapshot(meta, sessions.snapshot(old.chunks, old.meta.bytes), { replaceLog: false });
  await tryRestoring(to, application);
}

async function newEntry(entry: Entry, sessions: OldSessions): Promise<Entry> {
  if (entry.kind === "command") return { ...entry, payload: await sessions.command(entry) };
  if (entry.kind !== "configuration") return entry;
  return { ...entry, payload: encodeConfiguration(newConfiguration(decodeConfiguration(entry.payload))) };
}

/** No node knows the incarnations of the others yet. The first leader adds them. */
function newConfiguration(configuration: Configuration): Configuration {
  return { ...configuration, identity: { history: OLD_HISTORY, incarnations: {} }, versions: OLD_VERSIONS };
}

/** Only the state machine knows whether it can read the snapshot. It may have put a session table anywhere in it. */
async function tryRestoring(storage: Storage, { stateMachine }: Application): Promise<void> {
  const snapshot = await storage.readSnapshot();
  try {
    await stateMachine.reset();
    if (snapshot !== null) await stateMachine.restore(snapshot.chunks);
  } catch (cause) {
    throw new Error(
      `the state machine can't restore the snapshot (${messageOf(cause)}); start the node with the state machine and the codecs that wrote it`,
      { cause },
    );
  }
}
