import { existsSync } from "node:fs";

/** @throws {Error} unless `npm run build:sqlite` has compiled the driver. The tests compile it without optimization. */
export function requireOptimizedDriver(): void {
  if (!existsSync("node_modules/better-sqlite3/build/optimized"))
    throw new Error(
      "better-sqlite3 is not compiled, or only without optimization for the tests; run `npm run build:sqlite`",
    );
}
