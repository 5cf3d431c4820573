import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";

/** @throws {Error} unless the driver comes compiled, or `npm run build:sqlite` has compiled it. The tests don't optimize it. */
export function requireOptimizedDriver(): void {
  const chosen = createRequire(resolve("package.json"))("./scripts/better-sqlite3/chosen.cjs") as string;
  if (!["prebuilds", "build/optimized"].some((path) => existsSync(resolve("node_modules", chosen, path))))
    throw new Error(
      "better-sqlite3 is not compiled, or only without optimization for the tests; run `npm run build:sqlite`",
    );
}
