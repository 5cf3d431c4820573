import cluster from "node:cluster";
import { FileStorage } from "../../../lib/node/storage/file.js";

/** A worker of `node:cluster` opens a directory. Prints what the primary hears of it. */
if (cluster.isPrimary) {
  const worker = cluster.fork().on("listening", () => console.log("listening"));
  worker.once("message", (message) => {
    console.log(message);
    worker.kill();
  });
} else {
  await new FileStorage({ path: process.argv[2] ?? "" }).open({ clusterId: "test", nodeId: "a" });
  process.send?.("opened");
}
