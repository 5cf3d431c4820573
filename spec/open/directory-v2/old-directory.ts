import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { encodeConfiguration } from "../../../lib/core/configuration.js";
import type { Entry } from "../../../lib/core/entry.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import * as tar from "../../support/tar.js";

export const IDENTITY = { clusterId: "rxraft", nodeId: "a" };

const folders: string[] = [];
// Not after each test: its nodes may stop in a later hook, and they write while they stop.
afterAll(() => {
  for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true });
});

/** A folder that is removed after the tests. */
export function scratch(): string {
  const folder = mkdtempSync(join(tmpdir(), "rxraft-"));
  folders.push(folder);
  return folder;
}

/** Unpacks what release 84c3197 has stored. The folder has a data directory for each node. */
export function unpack(fixture: string): string {
  const folder = scratch();
  const file = join(__dirname, "../../releases/84c3197/fixtures", `${fixture}.tar.gz`);
  tar.unpack(file, folder);
  return folder;
}

/** Makes the directory of version 2 of a sole voter `a`. The first command gets the index 2. */
export async function oldDirectory(commands: readonly Uint8Array[], address = "127.0.0.1:1"): Promise<string> {
  const path = scratch();
  const configuration = { voters: ["a"], votersOutgoing: [], learners: [], nodes: { a: { address } } };
  const entries: Entry[] = [
    { index: 1, term: 1, kind: "configuration", payload: encodeConfiguration(configuration) },
    ...commands.map((payload, i): Entry => ({ index: i + 2, term: 1, kind: "command", payload })),
  ];
  const storage = new FileStorage({ path });
  await storage.open(IDENTITY);
  await storage.append({ id: 0, hardState: { term: 1, votedFor: "a" }, truncateAfter: null, entries });
  await storage.close();
  for (const name of readdirSync(path)) if (!name.startsWith("log-")) rmSync(join(path, name));
  const content = { format: "rxraft", formatVersion: 2, ...IDENTITY, checksum: crc32("2\nrxraft\na") };
  writeFileSync(join(path, "rxraft.json"), JSON.stringify(content));
  return path;
}

/** A session command in such a directory: its kind, its numbers, and the bytes of the application. */
export function envelope(kind: number, numbers: readonly number[], payload: Uint8Array = new Uint8Array()): Uint8Array {
  const head = Buffer.alloc(1 + 8 * numbers.length, kind);
  numbers.forEach((value, i) => head.writeDoubleBE(value, 1 + 8 * i));
  return Buffer.concat([head, payload]);
}

/** The checksum of every file below `directory`, and every folder. */
export function filesIn(directory: string): Record<string, string> {
  const files: Record<string, string> = {};
  for (const name of readdirSync(directory, { recursive: true, encoding: "utf8" }).sort()) {
    const stats = statSync(join(directory, name));
    if (stats.isDirectory()) files[name] = "folder";
    if (stats.isFile())
      files[name] = createHash("sha1")
        .update(readFileSync(join(directory, name)))
        .digest("hex");
  }
  return files;
}
