import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { TsJestTransformer } from "ts-jest";

/** Beside a file's own text, only these files decide what it is transpiled to. */
const SETTINGS = ["package-lock.json", "jest.config.js", "tsconfig.json", "spec/jest/tsconfig.jest.json"]
  .reduce((hash, file) => hash.update(readFileSync(new URL(`../../${file}`, import.meta.url))), createHash("sha1"))
  .digest("hex");

/**
 * ts-jest, with one cache for all tiers. Its own key contains all of Jest's configuration, so each
 * kind of run would transpile the same files again.
 */
class SharedTransformer extends TsJestTransformer {
  /** @type {TsJestTransformer["getCacheKey"]} */
  getCacheKey(source, path, { instrument }) {
    return createHash("sha1").update(`${SETTINGS} ${instrument} ${path}\n${source}`).digest("hex");
  }

  /**
   * NestJS passes `import.meta.url` to `createRequire`, which also takes a path. CommonJS has no `import.meta`.
   * @type {TsJestTransformer["process"]}
   */
  process(source, path, options) {
    const text = path.includes("@nestjs") ? source.replaceAll("import.meta.url", "__filename") : source;
    return super.process(text, path, options);
  }
}

export default { createTransformer: (options) => new SharedTransformer(options) };
