// Simulates the lives of the seeds 1 to argv[2], and prints the first failure that matches argv[3].
import { simulateLife } from "../simulation/simulate.js";

const [seeds = "0", expected = ""] = process.argv.slice(2);
for (let seed = 1; seed <= Number(seeds); seed += 1) {
  const { failure } = await simulateLife(seed);
  if (failure === null || !new RegExp(expected).test(failure)) continue;
  process.stdout.write(failure);
  break;
}
