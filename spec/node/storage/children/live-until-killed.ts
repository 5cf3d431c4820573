/**
 * Runs random operations on the store in the directory argv[2], with the seed argv[3]. Ends after argv[4] operations,
 * unless the process is killed before. Prints each operation before it starts, and `done` when it is acknowledged.
 */
import { writeSync } from "node:fs";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { after, contentOf, nextOperation, perform } from "../crashes/history.js";
import { numbers } from "./random.js";

const [path = "", seed = "1", operations = "Infinity"] = process.argv.slice(2);
const MAX_UNDER_WAY = 8;
// `writeSync`, so that the line is in the pipe even if the process is killed right after it.
const say = (line: string): void => void writeSync(1, `${line}\n`);

say("start");
const storage = new FileStorage({ path });
let content = contentOf(await storage.open({ clusterId: "crash", nodeId: "a" }));
say("open");
const random = numbers(Number(seed));
const underWay: Promise<void>[] = [];
for (let id = 1; id <= Number(operations); id++) {
  const operation = nextOperation(content, random);
  if (operation.type !== "write") await Promise.all(underWay.splice(0));
  say(JSON.stringify(operation));
  const done = perform(storage, content, operation, id).then(() => say("done"));
  content = after(content, operation);
  underWay.push(done);
  if (operation.type !== "write" || underWay.length > MAX_UNDER_WAY) await underWay.shift();
}
await Promise.all(underWay);
await storage.close();
