import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import {
  ConfigError,
  createRaftNode,
  MemoryNetwork,
  MemoryStorage,
  openRaftNode,
  openReplicated,
  replicatedMachine,
} from "../../lib/index.js";
import { openDatabase } from "../../lib/open/sqlite/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { scratchDirectories } from "../sqlite/support.js";

const emptyDirectory = scratchDirectories();
const reducer = (sum: number, more: number): number => sum + more;
const { engines } = JSON.parse(readFileSync("package.json", "utf8")) as { engines: { node: string } };
const OLDEST = parseInt(engines.node.replace(">=", ""));

const { versions } = process;
const pretend = (others: object) => Object.defineProperty(process, "versions", { value: { ...versions, ...others } });
afterEach(() => pretend({}));

function createNode() {
  const adapters = { storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };
  return createRaftNode({ id: "a", peers: { a: "" }, ...adapters, stateMachine: replicatedMachine(reducer, 0) });
}

it("each function that opens a node refuses an older Node.js, before it writes a file", async () => {
  const node = { id: "a", peers: { a: "127.0.0.1:1" }, dataDir: join(emptyDirectory(), "a") };
  pretend({ node: `${OLDEST - 1}.9.0` });
  for (const open of [
    async () => createNode(),
    () => openRaftNode({ ...node, stateMachine: replicatedMachine(reducer, 0) }),
    () => openReplicated({ node, reducer, initial: 0 }),
    () => openDatabase({ node, migrations: [] }),
    () => openTestStores({ reducer, initial: 0 }),
  ]) {
    const refused = open();
    await expect(refused).rejects.toThrow(ConfigError);
    await expect(refused).rejects.toThrow(`Node.js is "${OLDEST - 1}.9.0"; allowed: Node.js ${OLDEST} or later`);
  }
  expect(existsSync(node.dataDir)).toBe(false);
});

it.each([
  { node: `${OLDEST}.0.0` },
  { node: "100.0.0" },
  { node: "24.3.0", bun: "1.5.0" },
  { node: "24.2.0", deno: "2.9.6" },
  { node: undefined },
])("a node is created with the versions %j", (others) => {
  pretend(others);
  expect(createNode().metrics.value.runningState).toBe("initial");
});
