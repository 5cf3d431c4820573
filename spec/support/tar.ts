import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

// GNU tar takes the drive letter of a Windows path for the name of a host. So no path is among its arguments.

export function unpack(archive: string, folder: string): void {
  execFileSync("tar", ["-xzf", "-", "--no-same-owner"], { cwd: folder, input: readFileSync(archive) });
}

export function readFromArchive(archive: string, name: string): Buffer {
  return execFileSync("tar", ["-xzOf", "-", name], { input: readFileSync(archive), maxBuffer: Infinity });
}
