const OTHER_TIERS =
  "These were the quick tests. `.ci/run` adds the integration tests (`npm run test:integration`), and `.ci/run all` the long ones.\n";

/**
 * Ends a run with the tests that it has left out. Jest calls this after all its reporters.
 * @param {import("@jest/test-result").AggregatedResult} results
 */
export default function printLastLines(results) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { fullName, status } of results.testResults.flatMap(({ testResults }) => testResults)) {
    const need = /\[needs (.+?)\]/.exec(fullName)?.[1];
    if (status === "pending" && need !== undefined) counts.set(need, (counts.get(need) ?? 0) + 1);
  }
  const parts = [...counts].map(([need, count]) => `${count} ${count === 1 ? "test needs" : "tests need"} ${need}`);
  if (parts.length > 0) process.stderr.write(`Skipped: ${parts.join("; ")}.\n`);
  if (process.env.npm_lifecycle_event === "test") process.stderr.write(OTHER_TIERS);
  return results;
}
