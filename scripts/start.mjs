// `npm start` runs `rxraft cluster` with the arguments given.
import { execSync } from "node:child_process";

execSync("npm run --silent build:tools", { stdio: "inherit" });
process.argv.splice(2, 0, "cluster");
await import("../.build/lib/cli/main.js");
