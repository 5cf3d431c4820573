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

interface CopyOptions {
  /** Also compiles each `x.ts` to `x.js`, for a test that edits the code, or for imports that end in `.js`. */
  readonly isCompiled?: boolean;
  /** The folder that has `examples/`. */
  readonly root?: string;
}

/** Call it in a `describe`. The result is ready when the tests begin. */
export function useCopyOf(folder: string, { isCompiled = false, root = ROOT }: CopyOptions = {}): Copy {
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
    mkdirSync(copy.directory);
    for (const file of readdirSync(join(root, "examples", folder), { withFileTypes: true })) {
      if (file.name === "drizzle")
        cpSync(join(file.parentPath, file.name), join(copy.directory, file.name), { recursive: true });
      if (!file.isFile() || file.name === "tsconfig.json") continue;
      const text = await addresses.translate(readFileSync(join(file.parentPath, file.name), "utf8"));
      writeFileSync(join(copy.directory, file.name), text);
      if (!isCompiled || !file.name.endsWith(".ts")) continue;
      const code = transformSync(text, { loader: "ts" }).code.replaceAll(/(?<=from "\.\/\w+\.)ts"/g, 'js"');
      writeFileSync(join(copy.directory, file.name.replace(/ts$/, "js")), code);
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
