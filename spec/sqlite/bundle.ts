import { basename, join } from "node:path";
import { pathToFileURL } from "node:url";
import { build, type Plugin } from "esbuild";
import { entryPointIn } from "../support/entry-points.js";

/**
 * Turns a program that uses `rxraft/sqlite` into one script, and returns its path.
 * @param rxraft the build that the script imports in place of the package `rxraft`.
 * @param directory must be inside the repository, so that the script finds the other packages.
 */
export async function bundle(program: string, rxraft: string, directory: string): Promise<string> {
  const plugin: Plugin = {
    name: "rxraft",
    setup: (bundler) =>
      bundler.onResolve({ filter: /^rxraft/ }, ({ path }) => ({
        path: entryPointIn(`${pathToFileURL(rxraft).href}/`, path),
        external: true,
      })),
  };
  const outfile = join(directory, `${basename(program, ".ts")}.js`);
  const options = { bundle: true, format: "esm", platform: "node", packages: "external" } as const;
  await build({ ...options, entryPoints: [program], outfile, plugins: [plugin] });
  return outfile;
}
