/**
 * Jest ends a worker that a test keeps alive, but a run without workers would wait for ever.
 * @param {import("@jest/types").Config.GlobalConfig} config
 */
export default function tearDown({ watch, watchAll, workerGracefulExitTimeout }) {
  if (watch || watchAll) return;
  setTimeout(() => {
    process.stderr.write(`A test has left one of these open: ${process.getActiveResourcesInfo().join(", ")}\n`);
    process.exit(1);
  }, workerGracefulExitTimeout).unref();
}
