/**
 * Ends a run with one line that says which tests this machine can't run. Jest calls this after all its reporters.
 * @param {import("@jest/test-result").AggregatedResult} results
 */
export default function printSkipped(results) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { fullName, status } of results.testResults.flatMap(({ testResults }) => testResults)) {
    const need = /\[needs (.+?)\]/.exec(fullName)?.[1];
    if (status === "pending" && need !== undefined) counts.set(need, (counts.get(need) ?? 0) + 1);
  }
  const parts = [...counts].map(([need, count]) => `${count} ${count === 1 ? "test needs" : "tests need"} ${need}`);
  if (parts.length > 0) process.stderr.write(`Skipped: ${parts.join("; ")}.\n`);
  return results;
}
