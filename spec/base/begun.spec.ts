import { begun } from "../../lib/base/chunks.js";
import { collect } from "../../lib/testing/machine-cases.js";

test("two snapshots that share a buffer can be begun together, and read one after the other", async () => {
  const buffer = new Uint8Array(2);
  async function* snapshot() {
    for (const value of [1, 2, 3]) yield buffer.fill(value);
  }
  const [first, second] = [begun(snapshot()), begun(snapshot())];
  for (const chunks of [first, second]) expect([...Buffer.concat(await collect(chunks))]).toEqual([1, 1, 2, 2, 3, 3]);
});

test("a snapshot that is closed unread runs its finally blocks", async () => {
  const steps: string[] = [];
  async function* snapshot() {
    try {
      steps.push("begun");
      yield new Uint8Array(1);
    } finally {
      steps.push("closed");
    }
  }
  const chunks = begun(snapshot());
  expect(steps).toEqual(["begun"]);
  await chunks.return();
  expect(steps).toEqual(["begun", "closed"]);
});
