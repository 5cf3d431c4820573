// Runs one program of a release. Usage: node spec/releases/run-program.mjs <release> <name of the program>
import { ROOT } from "./common.mjs";

const [release, name] = process.argv.slice(2);
const { default: programs } = await import(`./${release}/programs.mjs`);
await programs[name](ROOT);
// A program may leave its nodes running.
process.stdout.write("done\n", () => process.exit(0));
