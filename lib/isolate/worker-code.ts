/**
 * The script that the node's thread runs. The build replaces this file by one whose script contains worker.ts and all
 * its imports (.ci/embedded-modules.mjs). So the package needs no path to a file, and works inside any bundle.
 */
export const workerCode = `import(${JSON.stringify(new URL("./worker.js", import.meta.url))})`;
