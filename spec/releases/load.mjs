import { createRequire } from "node:module";
import { join } from "node:path";

/** Loads an entry point of a built checkout, such as `rxraft/client`. */
export function load(root, entryPoint) {
  return createRequire(join(root, "package.json"))(entryPoint);
}
