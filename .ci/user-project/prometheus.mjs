// smoke.mjs puts the name of a package in place of CLIENT.
import assert from "node:assert/strict";
import { register } from "CLIENT";
import { registerMetrics } from "rxraft/prometheus";
import { openTestStores } from "rxraft/testing";

async function main() {
  const cluster = await openTestStores({ reducer: (sum, more) => sum + more, initial: 0 });
  registerMetrics(cluster.member("a"));
  assert.match(await register.metrics(), /^rxraft_running\{node_id="a"\} 1$/m);
  await cluster.close();
}
main().then(() => console.log("passed"));
