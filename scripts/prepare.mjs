/**
 * The script `prepare`. It builds the package for `npm pack`, `npm publish` and an installation from Git, for which npm
 * runs no other script.
 *
 * npm also runs it where a build is only a delay: on `npm ci` in a clone, and on each `npx rxraft` there. To skip these
 * is safe, because npm and pnpm prepare a Git dependency with `npm install`, whatever command the user gave.
 */
const { npm_command: command, npm_config_user_agent: agent = "" } = process.env;
// Yarn 1 doesn't set the command, so it inherits that of `npx yarn`.
const isNeedless = agent.startsWith("npm/") && (command === "ci" || command === "exec");

if (!isNeedless) await import("./build.mjs");
