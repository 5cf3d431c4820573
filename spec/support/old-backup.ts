import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";

/** Gives a backup the header of the releases before 0.3.0, which lacks the agreed format. */
export function ageBackup(file: string): void {
  const text = readFileSync(file).subarray(0, -32).toString("latin1");
  const body = Buffer.from(text.replace(/,"agreedFormat":\d+/, ""), "latin1");
  writeFileSync(file, Buffer.concat([body, createHash("sha256").update(body).digest()]));
}
