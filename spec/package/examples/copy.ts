import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { transformSync } from "esbuild";
import { Addresses } from "../docs/addresses.js";
import { ROOT } from "../docs/markdown.js";
import { EXAMPLE_TOKEN, emptyProject, installBundledRxjs } from "../docs/user-project.js";
import { Child } from "../../support/child.js";

/** A user's copy of a folder of `examples/`: it imports the built package, and has free ports. */
export interface Copy {
  readonly directory: string;
  readonly env: NodeJS.ProcessEnv;
  /** Returns what an address of the example has become. */
  translate(url: string): Promise<string>;
  /** Starts a program of the example. It is killed after the tests. */
  start(script: string, env?: NodeJS.ProcessEnv): Child;
}

/** Call it in a `describe`. The result is ready when the tests begin. Each `x.ts` is compiled to `<outDir>/x.js`. */
export function useCopyOf(folder: string, outDir = ".", root = ROOT): Copy {
  const addresses = new Addresses();
  const children: Child[] = [];
  let project: string;
  const copy: Copy = {
    get directory() {
      return join(project, folder);
    },
    env: { ...process.env, STORE_TOKEN: EXAMPLE_TOKEN, RXRAFT_SECRET: EXAMPLE_TOKEN.repeat(2) },
    translate: (url) => addresses.translate(url),
    start(script, env) {
      const child = new Child(process.execPath, [script], { cwd: copy.directory, env: { ...copy.env, ...env } });
      children.push(child);
      return child;
    },
  };
  beforeAll(async () => {
    project = await emptyProject();
    await installBundledRxjs(project);
    mkdirSync(join(copy.directory, outDir), { recursive: true });
    for (const file of readdirSync(join(root, "examples", folder), { withFileTypes: true })) {
      if (file.name === "drizzle")
        cpSync(join(file.parentPath, file.name), join(copy.directory, file.name), { recursive: true });
      if (!file.isFile() || file.name === "tsconfig.json") continue;
      const text = await addresses.translate(readFileSync(join(file.parentPath, file.name), "utf8"));
      if (file.name.endsWith(".ts")) {
        const { code } = transformSync(text, { loader: "ts", target: "node20" });
        writeFileSync(join(copy.directory, outDir, file.name.replace(/ts$/, "js")), code);
      } else writeFileSync(join(copy.directory, file.name), text);
    }
  });
  afterAll(async () => {
    await Promise.all(children.map((child) => child.kill()));
    rmSync(project, { recursive: true, force: true });
  });
  return copy;
}

/** Resolves with the first line from position `from` on that matches. Rejects if the child ends before. */
export async function lineOf(child: Child, pattern: RegExp, from = 0): Promise<string> {
  for (let i = from; ; i += 1) {
    await child.printed(i + 1);
    const line = child.lines[i];
    if (line === undefined) throw new Error(`the program ended before ${pattern}:\n${(await child.ended).stderr}`);
    if (pattern.test(line)) return line;
  }
}
