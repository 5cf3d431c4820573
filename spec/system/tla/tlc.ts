import { spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

/** npm runs tests and tools in the root of the repository. */
const JAR = resolve("node_modules/.cache/tla2tools.jar");

/** Returns why TLC can't run on this machine; null if it can. */
export function whyTlcIsMissing(): string | null {
  if (spawnSync("java", ["-version"]).status !== 0)
    return "TLC needs Java, but `java` does not run; install Java 11 or later";
  return existsSync(JAR) ? null : "the jar of TLC is missing; run spec/system/tla/get-tlc.sh";
}

/** Reads a TLA+ module of this folder. */
export function readModule(name: string): string {
  return readFileSync(resolve("spec/system/tla", `${name}.tla`), "utf8");
}

export interface TlcResult {
  /** The number of distinct states that TLC found. */
  readonly states: number;
  readonly depth: number;
  /** True if TLC has explored every state. */
  readonly isComplete: boolean;
  /** The name of the violated invariant; null for none. */
  readonly violated: string | null;
  readonly output: string;
}

/**
 * Runs TLC with one worker on the module `main` of this folder.
 * @param modules the texts of the modules that `main` extends, by name.
 * @throws {Error} with the output of TLC, if TLC fails for another reason than a violated invariant.
 */
export function runTlc(
  main: string,
  modules: Readonly<Record<string, string>>,
  configuration: readonly string[],
  javaFlags: readonly string[],
): TlcResult {
  const cwd = mkdtempSync(join(tmpdir(), "rxraft-tla-"));
  try {
    for (const [name, text] of Object.entries({ ...modules, [main]: readModule(main) }))
      writeFileSync(join(cwd, `${name}.tla`), text);
    writeFileSync(join(cwd, `${main}.cfg`), configuration.join("\n"));
    const java = [
      "-Xss64m",
      "-Xmx2g",
      "-XX:+UseSerialGC",
      "-Duser.language=en",
      `-Djava.io.tmpdir=${cwd}`,
      ...javaFlags,
    ];
    const tlc = ["-cp", JAR, "tlc2.TLC", "-deadlock", "-workers", "1", main];
    const { stdout, stderr, error } = spawnSync("java", [...java, ...tlc], {
      cwd,
      encoding: "utf8",
      maxBuffer: 2 ** 28,
    });
    if (error !== undefined) throw error;
    return resultOf(stdout + stderr);
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

function resultOf(output: string): TlcResult {
  const violated = /Invariant (\w+) is violated/.exec(output)?.[1] ?? null;
  const counts = /^\d+ states generated, (\d+) distinct states found, (\d+) states left/m.exec(output);
  if (counts === null || (violated === null && output.includes("Error:")))
    throw new Error(`TLC failed:\n${output.slice(0, 3000)}\n…\n${output.slice(-2000)}`);
  const depth = Number(/state graph search is (\d+)/.exec(output)?.[1]);
  return { states: Number(counts[1]), depth, isComplete: counts[2] === "0", violated, output };
}
