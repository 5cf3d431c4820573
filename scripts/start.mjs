// `npm start` runs `rxraft cluster` with the arguments given; `npm start -- --check` runs the self-check.
import { execSync } from "node:child_process";

execSync("npm run --silent build:tools", { stdio: "inherit" });
const args = process.argv.slice(2);
if (args.includes("--check")) {
  process.argv.splice(2, Infinity, ...args.filter((arg) => arg !== "--check"));
  await import("../.build/spec/check/main.js");
} else {
  process.argv.splice(2, Infinity, "cluster", ...args);
  await import("../.build/lib/cli/main.js");
}
