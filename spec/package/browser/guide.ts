import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { Addresses } from "../docs/addresses.js";
import { type Block, readDocuments, ROOT } from "../docs/markdown.js";
import { emptyProject } from "../docs/user-project.js";

const compilerOptions = {
  strict: true,
  target: "ES2022",
  module: "NodeNext",
  jsx: "react-jsx",
  experimentalDecorators: true, // for Angular
  types: ["node"],
  skipLibCheck: true,
  verbatimModuleSyntax: true,
  erasableSyntaxOnly: true,
  rewriteRelativeImportExtensions: true,
  outDir: "out",
};

/** The block of a page, such as `guides/clients`, that has the note `step: <name>`. */
export function stepOf(page: string, name: string): Block {
  const { blocks } = defined(readDocuments().find(({ path }) => path === `docs/${page}.md`));
  return defined(blocks.find(({ note }) => note === `step: ${name}`));
}

/** The project of a reader who saves the files of a guide, and runs its commands. It has free ports. */
export class GuideProject {
  readonly addresses = new Addresses();
  readonly #children: Child[] = [];

  private constructor(readonly directory: string) {}

  static async open(): Promise<GuideProject> {
    return new GuideProject(await emptyProject());
  }

  /** Saves and compiles the files. Rejects if they have a type error. */
  async save(files: Readonly<Record<string, string>>): Promise<void> {
    const configuration = JSON.stringify({ compilerOptions, files: Object.keys(files) });
    for (const [name, text] of Object.entries({ ...files, "tsconfig.json": configuration }))
      writeFileSync(join(this.directory, name), await this.addresses.translate(text));
    await this.run(`"${process.execPath}" "${ROOT}/node_modules/typescript-7/bin/tsc"`);
  }

  async run(command: string): Promise<void> {
    const { code, lines, stderr } = await this.start([command]).ended;
    if (code !== 0) throw new Error(`${command}\n${lines.join("\n")}\n${stderr}`);
  }

  /** Runs the commands in one shell. The last one may run until `close`. */
  start(commands: readonly string[]): Child {
    const script = [...commands.slice(0, -1), `exec ${defined(commands.at(-1))}`]
      .join(" && ")
      .replaceAll("npx esbuild", `"${ROOT}/node_modules/.bin/esbuild"`);
    const child = new Child("sh", ["-c", script], { cwd: this.directory });
    this.#children.push(child);
    return child;
  }

  async close(): Promise<void> {
    await Promise.all(this.#children.map((child) => child.kill()));
    rmSync(this.directory, { recursive: true, force: true });
  }
}
