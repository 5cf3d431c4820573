/** The text of a mark: `rxraft <version> <clusterId> <nodeId> <incarnation> <index> <term>`. */
import type { Mark } from "../../../base/database.js";
import { OutdatedError, StorageError } from "../../../base/errors.js";

const VERSION = 1;

export function encodeMark({ clusterId, nodeId, incarnation, index, term }: Mark): string {
  return `rxraft ${VERSION} ${clusterId} ${nodeId} ${incarnation} ${index} ${term}`;
}

/**
 * @param text what `DiskMachine.open` has returned. A forgotten `return` must not pass for an empty database.
 * @throws {StorageError | OutdatedError} unless it is null, or a mark that this build reads.
 */
export function decodeMark(text: unknown): Mark | null {
  if (text === null) return null;
  const found = typeof text === "string" ? text : "";
  const version = Number(/^rxraft (\d+) /.exec(found)?.[1]);
  if (version > VERSION) throw new OutdatedError(VERSION, version, null, "the mark of the database");
  const [, clusterId, nodeId, ...numbers] = /^rxraft 1 ([\w.-]+) ([\w.-]+) (\d+) (\d+) (\d+)$/.exec(found) ?? [];
  const [incarnation = 0, index = 0, term = 0] = numbers.map(Number);
  if (clusterId !== undefined && nodeId !== undefined) return { clusterId, nodeId, incarnation, index, term };
  const shown = typeof text === "string" ? JSON.stringify(text.slice(0, 200)) : `a value of type ${typeof text}`;
  throw new StorageError(
    "open",
    `the state machine's open() returned ${shown}, which is no mark; return the latest mark of apply(), sync() or restore() unchanged, or null if the database has none`,
  );
}
