import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { needing } from "./skipping.js";

/** Where a program is: in the environment variable of its name, such as NGINX, or else on the PATH or in /usr/sbin. */
export function pathOfProgram(name: string): string | undefined {
  const directories = [...(process.env["PATH"]?.split(delimiter) ?? []), "/usr/sbin"];
  return process.env[name.toUpperCase()] ?? directories.map((each) => join(each, name.toLowerCase())).find(existsSync);
}

/** Like `describe`, but skips the tests if the program is absent. `.ci/run` sets its variable, so they fail instead. */
export function describeWith(program: string, name: string, defineTests: () => void): void {
  const what = `${program} (install it, or set ${program.toUpperCase()})`;
  needing(what, pathOfProgram(program) !== undefined, describe)(name, defineTests);
}
