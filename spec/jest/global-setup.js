import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";

/** Inside `node_modules`, so that a build finds the packages that it imports. */
const BUILDS = join(import.meta.dirname, `../../node_modules/.cache/builds-${process.pid}`);

/**
 * Makes the folder of built-once.ts. Jest calls this before each run, and its workers inherit the environment. With
 * `--watch`, one process has many runs, and the sources change between them.
 */
export default function setUp() {
  const remove = () => rmSync(BUILDS, { recursive: true, force: true });
  remove();
  mkdirSync(BUILDS, { recursive: true });
  if (process.env.RXRAFT_BUILDS_OF_RUN !== BUILDS) process.once("exit", remove);
  process.env.RXRAFT_BUILDS_OF_RUN = BUILDS;
}
