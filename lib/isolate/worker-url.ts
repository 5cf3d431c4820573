/**
 * The URL of the code that the node's thread runs. This constant has its own file, so that the tests can replace it.
 * The tests run as CommonJS, which has no `import.meta`.
 */
export const workerUrl = new URL("./worker.js", import.meta.url);
