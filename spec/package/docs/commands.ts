import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { usageError, wordsOf } from "./command-line.js";
import { ROOT, commandsOf, type Document } from "./markdown.js";

/** One command of a `sh` block. */
export interface Command {
  readonly line: string;
  /** The text of the `text` block after a block with a single command; null if there is none. */
  readonly output: string | null;
}

/** The commands of a document, in order. */
export function shellCommandsOf({ blocks }: Document): Command[] {
  return blocks.flatMap((block, at) => {
    if (block.language !== "sh" || /^(not run|step):/.test(block.note)) return [];
    const lines = commandsOf(block);
    const next = blocks[at + 1];
    const output = lines.length === 1 && next?.language === "text" ? next.code : null;
    return lines.map((line) => ({ line, output }));
  });
}

/**
 * True for a command that the suite doesn't run, because it prepares a clone or a project, needs containers, or takes as long
 * as the suite itself. `problemWith` checks such commands instead.
 */
export function isSetUp(line: string): boolean {
  return /^(npm|git|docker|kubectl|cd|mkdir|npx jest|node |\.ci\/run|UPDATE_GOLDEN=1) ?/.test(line);
}

/** The error in a set-up command, such as a script that doesn't exist; null if there is none. */
export async function problemWith(line: string): Promise<string | null> {
  const { name, version, scripts } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
    name: string;
    version: string;
    scripts: Record<string, string>;
  };
  for (const command of line.split(" && ")) {
    const words = wordsOf(command);
    const script = /^npm (?:run )?(start|test|(?<=run )[\w:]+)(?: |$)/.exec(command)?.[1];
    if (script !== undefined && !(script in scripts)) return `package.json has no script "${script}"`;
    if (script === "start") return await usageError(["cluster", ...words.slice(3)]);
    const tarball = words.find((word) => word.endsWith(".tgz"));
    if (tarball !== undefined && !tarball.endsWith(`/${name}-${version}.tgz`))
      return `npm pack does not make ${tarball}`;
    const file = words.find((word) => /^(spec|examples|\.ci)\//.test(word));
    if (file !== undefined && !existsSync(join(ROOT, file))) return `${file} does not exist`;
  }
  return null;
}

/** True if this machine has the program that the command runs. */
export function isInstalled({ line }: Command): boolean {
  if (line.startsWith("openssl ")) return String(spawnSync("openssl", ["version"]).stdout).startsWith("OpenSSL 3");
  return !line.startsWith("curl ") || spawnSync("curl", ["--version"]).status === 0;
}
