import { readSync, writeSync } from "node:fs";
import { openRaftNode, waitFor } from "../../../../lib/index.js";
import { ListMachine } from "../../../support/list-machine.js";

// A leader with the default options. It adds the learner b, then blocks its thread until its input has a byte.

const [dataDir = "", a = "", b = ""] = process.argv.slice(2);
const node = await openRaftNode({ id: "a", peers: { a }, dataDir, stateMachine: new ListMachine() });
await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
await node.changeMembership({ add: { b } }, { timeoutMs: 600_000 });
writeSync(1, "blocked\n");
readSync(0, Buffer.alloc(1));
writeSync(1, `${(await node.read("", { timeoutMs: 600_000 })).join()}\n`);
await node.stop();
