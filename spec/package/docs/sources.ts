import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "./markdown.js";

/** The files below a folder of the repository whose names match; by default, the TypeScript files. */
export function sourcesIn(folder: string, names = /\.tsx?$/): { readonly path: string; readonly text: string }[] {
  return readdirSync(join(ROOT, folder), { recursive: true, encoding: "utf8" })
    .filter((name) => names.test(name) && !name.includes("node_modules"))
    .map((name) => join(ROOT, folder, name))
    .map((path) => ({ path, text: readFileSync(path, "utf8") }));
}
