// Says how the tests went. Usage: node .ci/summary.mjs <JSON report of Jest>…
import { readFileSync } from "node:fs";

const reports = process.argv.slice(2).map((file) => JSON.parse(readFileSync(file, "utf8")));
const tests = reports.flatMap(({ testResults }) => testResults).flatMap(({ assertionResults }) => assertionResults);
const count = (...statuses) => tests.filter(({ status }) => statuses.includes(status)).length;
// A file that does not even load has no tests to count: it counts as one failure.
const failed = reports.reduce((sum, report) => sum + report.numFailedTests + report.numRuntimeErrorTestSuites, 0);

process.exitCode = reports.every(({ success }) => success) && failed === 0 ? 0 : 1;
console.log(`\nfinished; skipped ${count("pending", "skipped", "todo")}`);
console.log(`tests: ${count("passed")} passed, ${failed} failed`);
