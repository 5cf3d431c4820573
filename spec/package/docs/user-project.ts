import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { build } from "esbuild";
import { Child } from "../../support/child.js";
import { copyBuildTo } from "../../support/built-once.js";
import { Addresses } from "./addresses.js";
import { ROOT, type Program } from "./markdown.js";

const tsc = join(ROOT, "node_modules/typescript-7/bin/tsc");
const run = promisify(execFile);

/** Strict options, so that the types of rxraft work for strict users, too. */
const USER_OPTIONS = {
  target: "ES2022",
  module: "NodeNext",
  lib: ["ES2023", "ESNext.Disposable"],
  types: ["node"],
  strict: true,
  noUncheckedIndexedAccess: true,
  exactOptionalPropertyTypes: true,
  experimentalDecorators: true, // for NestJS
  verbatimModuleSyntax: true,
  rewriteRelativeImportExtensions: true,
  skipLibCheck: true,
  rootDir: "src",
  outDir: "out",
};

/** The RXRAFT_TOKEN of the programs that serve their store. */
export const EXAMPLE_TOKEN = "example-0123456789abcdef";

/** A temporary project that imports the built `rxraft` package as a user's project does. */
export interface UserProject {
  /** The compiler's errors in the programs, each with its document and line. */
  readonly compilerErrors: readonly string[];
  /** The first line of each error in one program. */
  compilerErrorsOf(program: Program): readonly string[];
  /** The script of the `rxraft` command. */
  readonly rxraft: string;
  /**
   * Runs one program to its end, and resolves with the output of each of its processes. Rejects if a process fails. For
   * a service, `use` gets the output and sends requests before the service is stopped.
   */
  execute(program: Program, use?: (outputs: readonly string[]) => Promise<void>): Promise<readonly string[]>;
  /** An empty working directory. */
  emptyDirectory(): string;
  dispose(): void;
}

/** Builds the library, and checks the types of all programs in one run. */
export async function openUserProject(programs: readonly Program[]): Promise<UserProject> {
  const project = await emptyProject();
  const rxraft = join(project, "node_modules/rxraft/dist/cli/main.js");

  mkdirSync(join(project, "src"));
  for (const program of programs)
    writeFileSync(join(project, "src", `${fileNameOf(program)}.ts`), await new Addresses().translate(program.source));
  const compilerErrors = await compile(project);
  await installBundledRxjs(project); // only now, because the bundle has no types

  // Node.js runs each program as it is written, unless it has decorators.
  const scriptOf = (program: Program): string =>
    join(project, /^@\w+\(/m.test(program.source) ? `out/${fileNameOf(program)}.js` : `src/${fileNameOf(program)}.ts`);
  const emptyDirectory = (): string => mkdtempSync(join(project, "run-"));
  return {
    compilerErrors: compilerErrors.map((error) => withDocument(error, programs)),
    compilerErrorsOf: (program) => compilerErrors.filter((error) => error.includes(`src/${fileNameOf(program)}.ts(`)),
    rxraft,
    execute: (program, use) => execute(program, scriptOf(program), emptyDirectory, use),
    emptyDirectory,
    dispose: () => rmSync(project, { recursive: true, force: true }),
  };
}

/**
 * Returns a new directory in which the built library is installed. It is inside the clone, so that it finds the other
 * packages, but not inside `node_modules`, where Node.js runs no TypeScript.
 */
export async function emptyProject(): Promise<string> {
  mkdirSync(join(ROOT, ".build"), { recursive: true });
  const project = mkdtempSync(join(ROOT, ".build/project-"));
  const installed = join(project, "node_modules/rxraft");
  mkdirSync(installed, { recursive: true });
  writeFileSync(join(installed, "package.json"), readFileSync(join(ROOT, "package.json")));
  copyBuildTo(join(installed, "dist"));
  writeFileSync(join(project, "package.json"), JSON.stringify({ type: "module" }));
  writeFileSync(join(project, "tsconfig.json"), "{}"); // otherwise esbuild would find that of the clone
  return project;
}

/** Programs start sooner with RxJS in one file. It includes `rxjs/testing`, which works only with its own copy of RxJS. */
export async function installBundledRxjs(project: string): Promise<void> {
  const installed = join(project, "node_modules/rxjs");
  const contents = 'export * from "./index.js"; export * from "./testing/index.js";';
  const stdin = { contents, resolveDir: join(ROOT, "node_modules/rxjs/dist/esm") };
  await build({ stdin, bundle: true, format: "esm", outfile: join(installed, "index.js") });
  const exports = { ".": "./index.js", "./testing": "./index.js" };
  writeFileSync(join(installed, "package.json"), JSON.stringify({ type: "module", exports }));
}

/**
 * Runs a program. If it reads NODE_ID, it runs as three processes, which share RXRAFT_SECRET. A process that handles
 * SIGTERM gets it once it has printed its lines.
 */
async function execute(
  { source, output }: Program,
  script: string,
  emptyDirectory: () => string,
  use?: (outputs: readonly string[]) => Promise<void>,
): Promise<readonly string[]> {
  const nodes = source.includes("env.NODE_ID") ? ["a", "b", "c"] : ["a"];
  const secret = randomBytes(32).toString("hex");
  const token = source.includes("storeHandler") ? `RXRAFT_TOKEN=${EXAMPLE_TOKEN} ` : "";
  const processes = nodes.map(
    (id) =>
      new Child("sh", [
        "-c",
        `cd "${emptyDirectory()}" && NODE_ID=${id} RXRAFT_SECRET=${secret} ${token}NO_COLOR=1 exec "${process.execPath}" "${script}"`,
      ]),
  );
  if (source.includes("SIGTERM")) {
    await Promise.all(processes.map((child) => child.printed(output?.split("\n").length ?? 0)));
    try {
      await use?.(processes.map(({ lines }) => lines.join("\n")));
    } finally {
      for (const child of processes) child.process.kill("SIGTERM");
    }
  }
  const ends = await Promise.all(processes.map((child) => child.ended));
  for (const { code, signal, lines, stderr } of ends)
    if (code !== 0) throw new Error(`ended with ${code ?? signal ?? "?"}\n${lines.join("\n")}\n${stderr}`);
  return ends.map(({ lines }) => `${lines.join("\n")}\n`);
}

/** Compiles the folder `src` of a project into `out`, and returns the lines of the compiler's errors. */
export async function compile(project: string, moreOptions: object = {}): Promise<string[]> {
  const configuration = { compilerOptions: { ...USER_OPTIONS, ...moreOptions }, include: ["src"] };
  writeFileSync(join(project, "tsconfig.json"), JSON.stringify(configuration));
  try {
    await run(process.execPath, [tsc, "-p", project, "--pretty", "false"]);
    return [];
  } catch (failure) {
    const output = (failure as { readonly stdout?: unknown }).stdout;
    if (typeof output !== "string" || output.trim() === "") throw failure;
    return output.trim().split("\n");
  }
}

/** Names the document in place of the program's file. */
function withDocument(error: string, programs: readonly Program[]): string {
  const [text, file, at = "", message = ""] = /^.*?([\w-]+)\.ts\((\d+),\d+\): error (.*)/.exec(error) ?? [error];
  const program = programs.find((each) => fileNameOf(each) === file);
  return program === undefined ? text : `${program.name.replace(/:\d+$/, "")}:${at}: ${message}`;
}

function fileNameOf({ name }: Program): string {
  return name.replaceAll(/\W+/g, "-");
}
