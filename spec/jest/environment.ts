import { createRequire } from "node:module";
import { relative } from "node:path";
import vm from "node:vm";
import type { Circus } from "@jest/types";
import { TestEnvironment } from "jest-environment-node";
// Jest loads an environment without the `moduleNameMapper`, so the import must name the TypeScript file.
import { Leftovers } from "./leftovers.ts";
import { Watchdog } from "./watchdog.ts";

/** The modules that this worker has compiled, by file name. */
const compiled = new Map<string, { readonly code: string; readonly script: vm.Script }>();
const { compileFunction, createContext } = vm;

// Jest compiles each module again for each test file. A script is compiled only once, which saves about 14 %. It still
// runs again in each sandbox, so test files share no state.
vm.compileFunction = (code, parameters = [], options = {}) => {
  const { filename, parsingContext } = options;
  if (filename === undefined || parsingContext === undefined) return compileFunction(code, parameters, options);
  let module = compiled.get(filename);
  if (module?.code !== code) {
    const source = `(function (${parameters.join()}) {\n${code.replace(/^#!/, "//")}\n})`;
    module = { code, script: new vm.Script(source, { filename, lineOffset: -1 }) };
    compiled.set(filename, module);
  }
  return module.script.runInContext(parsingContext) as ReturnType<typeof compileFunction>;
};

const watchdog = new Watchdog();

/** Jest's Node.js environment, with faster globals. It fails a file that hangs or has leftovers. */
// eslint-disable-next-line no-restricted-exports -- Jest requires a default export
export default class Environment extends TestEnvironment {
  readonly #leftovers: Leftovers;
  readonly #file: string;

  /**
   * Gives the sandbox an ordinary global object. Jest's global object is a proxy, which makes each use of a global a
   * slow lookup. This saves about 20 % in tests that compute. Without the proxy, Jest does not clear the globals
   * that a test file has added, but it still discards the whole sandbox.
   */
  constructor(...args: ConstructorParameters<typeof TestEnvironment>) {
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    super(...args);
    vm.createContext = createContext;
    this.#leftovers = new Leftovers(args[1].console);
    this.#file = relative(args[0].projectConfig.rootDir, args[1].testPath);
  }

  async handleTestEvent(event: Circus.Event, state: Circus.State): Promise<void> {
    watchdog.note(this.#file, event, state.testTimeout);
    if (event.name === "test_start") this.#leftovers.test = event.test.name;
    if (event.name !== "run_finish") return;
    await new Promise((resolve) => process.nextTick(resolve)); // Node.js emits a warning in the next tick
    const problems = this.#leftovers.problems();
    if (problems.length > 0) state.unhandledErrors.push(new Error(problems.join("\n")));
  }

  override async teardown(): Promise<void> {
    await super.teardown();
    await this.#leftovers.dispose();
    resetSqliteErrors();
    watchdog.rest();
  }
}

/**
 * A worker loads the native part of better-sqlite3 once, and that keeps the `SqliteError` of the first test file. In
 * later files, its errors would not be instances of `Error`, and `rejects.toThrow` would not accept them.
 */
function resetSqliteErrors(): void {
  for (const [path, module] of Object.entries(createRequire(__filename).cache))
    if (/better-sqlite3.*\.node$/.test(path)) (module?.exports as { isInitialized: boolean }).isInitialized = false;
}
