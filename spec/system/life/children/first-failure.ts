// Simulates the lives of the seeds in argv[2], and prints the first failure that matches argv[3], and its seed.
import { simulateLife } from "../simulation/simulate.js";

const [seeds = "[]", expected = ""] = process.argv.slice(2);
for (const seed of JSON.parse(seeds) as number[]) {
  const { failure } = await simulateLife(seed);
  if (failure === null || !new RegExp(expected).test(failure)) continue;
  process.stdout.write(`${failure}\n${seed}`);
  break;
}
