// Says how the tests went, and fails if one has failed or was skipped. Usage: node .ci/summary.mjs <JSON report of Jest>…
import { readFileSync } from "node:fs";
import { basename } from "node:path";

const SLOWEST_COUNT = 10;
/** A file of `npm test` whose tests take longer belongs among the integration tests. Loading it doesn't count. */
const QUICK_MS = 1000;

const reports = process.argv
  .slice(2)
  .map((path) => ({ step: basename(path, ".json"), ...JSON.parse(readFileSync(path, "utf8")) }));
const files = reports.flatMap(({ step, testResults }) =>
  testResults.map(({ name, startTime, endTime, assertionResults }) => ({
    title: `${name.replace(/^.*\/spec\//, "spec/")} (${step})`,
    isQuick: step === "tests",
    testMs: assertionResults.reduce((sum, { duration }) => sum + (duration ?? 0), 0),
    seconds: Math.round((endTime - startTime) / 1000),
    tests: assertionResults,
  })),
);
const tests = files.flatMap((file) => file.tests.map((test) => ({ file: file.title, ...test })));
const passed = tests.filter(({ status }) => status === "passed");
const skipped = tests.filter(({ status }) => status !== "passed" && status !== "failed");
// A file that does not even load has no tests to count: it counts as one failure.
const failed = reports.reduce((sum, report) => sum + report.numFailedTests + report.numRuntimeErrorTestSuites, 0);

console.log("\nThe slowest files:");
for (const { title, seconds } of files.toSorted((a, b) => b.seconds - a.seconds).slice(0, SLOWEST_COUNT))
  console.log(`${String(seconds).padStart(6)} s  ${title}`);

const tooSlow = files.filter(({ isQuick, testMs }) => isQuick && testMs > QUICK_MS);
if (tooSlow.length > 0) console.log("\nThe quick files whose tests take over a second:");
for (const { title, testMs } of tooSlow.toSorted((a, b) => b.testMs - a.testMs))
  console.log(`${(testMs / 1000).toFixed(1).padStart(6)} s  ${title}`);

if (skipped.length > 0) console.log("\nCI must run every test, but these were skipped:");
for (const { file, fullName } of skipped) console.log(`  ${file}: ${fullName}`);

process.exitCode = reports.every(({ success }) => success) && failed === 0 && skipped.length === 0 ? 0 : 1;
console.log(`\ntests: ${passed.length} passed, ${failed} failed, ${skipped.length} skipped`);
