import { readFileSync } from "node:fs";

interface Manifest {
  readonly exports: Readonly<Record<string, Readonly<Record<"module" | "default", string>>>>;
}

/**
 * Returns the URL of an entry point, such as "rxraft/client". Its path differs between releases, so this reads the
 * package.json beside the build.
 * @param build the URL of a folder `dist`, or of a copy of it, with a slash at its end.
 * @param condition "default" gives the CommonJS file.
 */
export function entryPointIn(build: string, name: string, condition: "module" | "default" = "module"): string {
  const { exports } = JSON.parse(readFileSync(new URL("../package.json", build), "utf8")) as Manifest;
  const path = exports[name.replace("rxraft", ".")]?.[condition];
  if (path === undefined) throw new Error(`the build in ${build} has no entry point ${name}`);
  return path.replace("./dist/", () => build);
}
