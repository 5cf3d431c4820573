/** Appends to the directory argv[2] until the disk is full. Prints the last acknowledged entry and the errors. */
import { FileStorage } from "../../../../lib/node/storage/file.js";

// Without this handler, a write beyond the limit of `ulimit -f` ends the process. With it, the write fails like on a
// full disk.
process.on("SIGXFSZ", () => undefined);

const storage: FileStorage = new FileStorage({
  path: process.argv[2] ?? "",
  aroundWrite: (write) =>
    write().catch((error: unknown) => {
      // A write that lacks space waits until the storage is closed.
      if ((error as NodeJS.ErrnoException).code === "ENOSPC") void storage.close();
      throw error;
    }),
});
await storage.open({ clusterId: "full", nodeId: "a" });
const payload = new Uint8Array(20_000).fill(1);
let acknowledged = 0;
const failures: string[] = [];
const append = async (index: number): Promise<void> => {
  await storage.append({
    id: index,
    hardState: null,
    truncateAfter: null,
    entries: [{ index, term: 1, kind: "command", payload }],
  });
  acknowledged = index;
};
// Three appends at a time, so that some of them are waiting when the write fails.
for (let index = 1; failures.length === 0; index += 3) {
  const outcomes = await Promise.allSettled([append(index), append(index + 1), append(index + 2)]);
  for (const outcome of outcomes) if (outcome.status === "rejected") failures.push(String(outcome.reason));
}
await append(acknowledged + 1).catch((error: unknown) => failures.push(String(error)));
await storage.read(1, 1, 1).catch((error: unknown) => failures.push(String(error)));
await storage.close();
process.stdout.write(JSON.stringify({ acknowledged, failures }));
