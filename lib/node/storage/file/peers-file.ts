import { join } from "node:path";
import { crc32 } from "node:zlib";
import type { NodeId } from "../../../core/entry.js";
import { parse, replaceFile } from "./directory.js";
import type { Files } from "./disk.js";

/** Releases that don't know this file leave it alone. */
const PEERS_FILE = "rxraft.peers";

/**
 * Null if the file is missing, unreadable or damaged. It only serves a warning, so it must not stop a start. The node then
 * writes a new one, and reports it if that fails too.
 */
export async function readPeers(directory: string, files: Files): Promise<ReadonlyMap<NodeId, string> | null> {
  const { peers = null, checksum } = parse(await files.readFile(join(directory, PEERS_FILE), "utf8").catch(() => "{}"));
  return checksum === crc32(JSON.stringify(peers)) ? new Map(peers as [NodeId, string][]) : null;
}

export function writePeers(directory: string, addresses: ReadonlyMap<NodeId, string>, files: Files): Promise<void> {
  const peers = [...addresses];
  const content = { peers, checksum: crc32(JSON.stringify(peers)) };
  return replaceFile(join(directory, PEERS_FILE), `${JSON.stringify(content)}\n`, files);
}
