/** Opens the store in the directory argv[2], and prints a line. Closes the store when stdin ends. */
import { FileStorage } from "../../../../lib/node/storage/file.js";

const storage = new FileStorage({ path: process.argv[2] ?? "" });
try {
  await storage.open({ clusterId: "hold", nodeId: "a" });
  process.stdout.write("open\n");
  process.stdin.resume();
  process.stdin.once("end", () => void storage.close().then(() => process.stdout.write("closed\n")));
} catch (error) {
  process.stdout.write(`refused: ${String(error)}\n`);
}
