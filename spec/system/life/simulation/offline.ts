/** The commands that begin a new history work on directories. So a disk in memory becomes one, and comes back. */
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { recoverLostMajority, restoreBackup } from "../../../../lib/ops/recovery/index.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { freezeRealTimers, withPatches } from "../../simulate/patches.js";
import type { Server } from "./server.js";

export function restore(server: Server, backup: readonly Uint8Array[], peers: Record<string, string>): Promise<void> {
  return inDirectory(server, async (dataDir) => {
    await writeFile(`${dataDir}.backup`, backup);
    await restoreBackup(`${dataDir}.backup`, { id: server.id, dataDir, peers });
  });
}

export function recover(server: Server): Promise<void> {
  return inDirectory(server, async (dataDir) => {
    await writeDirectory(server, dataDir);
    await recoverLostMajority(dataDir);
  });
}

async function inDirectory(server: Server, command: (dataDir: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), "rxraft-life-"));
  try {
    await withPatches([freezeRealTimers()], async () => {
      await command(join(directory, "data"));
      await readDirectory(server, join(directory, "data"));
    });
  } finally {
    await rm(directory, { recursive: true });
  }
}

async function writeDirectory({ id, disk }: Server, path: string): Promise<void> {
  const { snapshot, hardState, entries } = disk.image;
  const storage = new FileStorage({ path });
  try {
    await storage.open({ clusterId: "rxraft", nodeId: id });
    await storage.append({ id: 0, hardState, truncateAfter: null, entries: [] });
    if (snapshot !== null)
      await storage.saveSnapshot(snapshot.meta, Readable.from(snapshot.chunks), { replaceLog: true });
    const rest = [...entries].filter(({ index }) => index > (snapshot?.meta.last.index ?? 0));
    await storage.append({ id: 0, hardState: null, truncateAfter: null, entries: rest });
  } finally {
    await storage.close();
  }
}

async function readDirectory(server: Server, path: string): Promise<void> {
  const storage = new FileStorage({ path });
  try {
    const { incarnation, hardState, compacted, lastLog } = await storage.open({
      clusterId: "rxraft",
      nodeId: server.id,
    });
    const { image } = server.replaceDisk(incarnation);
    const saved = await storage.readSnapshot();
    if (saved !== null) {
      const chunks: Uint8Array[] = [];
      for await (const chunk of saved.chunks) chunks.push(Uint8Array.from(chunk));
      image.apply({ type: "saveSnapshot", snapshot: { meta: saved.meta, chunks }, replaceLog: true });
    }
    const entries = [];
    for (let next = compacted.index + 1; next <= lastLog.index; next = compacted.index + 1 + entries.length)
      entries.push(...(await storage.read(next, lastLog.index, 1 << 20)));
    image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries } });
  } finally {
    await storage.close();
  }
}
