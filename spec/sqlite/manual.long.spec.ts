import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { blocksOf, commandsOf, ROOT } from "../package/docs/markdown.js";
import { lineOf, useCopyOf } from "../package/examples/copy.js";
import { Child } from "../support/child.js";
import { defined } from "../support/defined.js";
import { type Id, IDS, type Order, PEERS, post, shutDown, URLS, whenReady } from "./orders.js";

const PAGE = "examples/README.md";
const RECOVERY_PAGE = "docs/operations/backup-and-recovery.md";

describe(`a reader of ${PAGE}`, () => {
  const nodes = new Map<string, Child>();
  const copy = useCopyOf("orders");
  let exported = "";
  afterEach(async () => {
    await loseAllDisks();
    exported = "";
  });

  it("starts the example, backs it up, replaces a node, recovers it and restores it", async () => {
    await follow("Run the orders service");
    await allList("teapot");

    await operate("back it up");
    expect(await add("a", "kettle")).toBe(201);

    await stop("b");
    await operate("replace a member");
    await allVote();
    await allList("kettle", "teapot");

    await stop("a", "b", "c");
    await operate("recover it");
    await allVote();
    expect(await add("b", "cup")).toBe(201);
    await allList("cup", "kettle", "teapot");

    await stop("a", "b", "c");
    await operate("restore it");
    await allVote();
    expect(await add("c", "spoon")).toBe(201);
    await allList("spoon", "teapot");
    await stop("a", "b", "c");
  });

  it("bootstraps production by hand, and gets no second cluster after losing all disks", async () => {
    await follow("Run the orders service in production");
    await allVote();
    await allList("teapot");

    await loseAllDisks();
    for (const id of IDS) await run(`NODE_ID=${id} node examples/orders/server.ts`);
    expect([503, 504]).toContain(await add("a", "kettle"));
    const readiness = await fetch(await copy.translate(`${URLS.a}/raft/readyz`));
    expect(await readiness.json()).toMatchObject({ term: 0, problems: ["noCluster"] });
  });

  it.each([
    [{ ORDERS_ENV: "production", RXRAFT_SECRET: undefined }, "Error: set RXRAFT_SECRET"],
    [{ ORDERS_ENV: "production", RXRAFT_SECRET: "" }, "Error: set RXRAFT_SECRET"],
    [{ ORDERS_ENV: "production", RXRAFT_SECRET: "short" }, "ConfigError"],
    [{ NODE_ID: "d", PEERS }, "PEERS must have d=host:raftPort/httpPort"],
    [{ NODE_ID: "a", PEERS: "a=127.0.0.1:7501" }, "PEERS must have a=host:raftPort/httpPort"],
  ])("can't start a member with %j", async (env, message) => {
    await expect(lineOf(copy.start("server.ts", env), /the page is at/)).rejects.toThrow(message);
  });

  async function loseAllDisks(): Promise<void> {
    await Promise.all([...nodes.values()].map((node) => node.kill()));
    rmSync(join(copy.directory, "data"), { recursive: true, force: true });
  }

  /** Runs the commands of a section, except those that set up the clone. */
  async function follow(heading: string): Promise<void> {
    const sections = readFileSync(join(ROOT, PAGE), "utf8").split(/^## /m);
    const blocks = blocksOf(defined(sections.find((section) => section.startsWith(`${heading}\n`))));
    const commands = blocks.filter(({ language }) => language === "sh").flatMap(commandsOf);
    for (const command of commands) if (!command.startsWith("npm ")) await run(command);
  }

  /** Runs the block of the page on recovery whose note names this purpose. */
  async function operate(purpose: string): Promise<void> {
    const blocks = blocksOf(readFileSync(join(ROOT, RECOVERY_PAGE), "utf8"));
    const block = defined(blocks.find(({ note }) => note === `not run: needs the orders service, to ${purpose}`));
    for (const command of commandsOf(block)) await run(command);
  }

  async function run(command: string): Promise<void> {
    if (command.startsWith("export ")) return void (exported += `${await copy.translate(command)} && `);
    const line = (await copy.translate(command))
      .replace("node examples/orders/server.ts", `exec "${process.execPath}" server.ts`)
      .replace("npx rxraft", `"${process.execPath}" ../node_modules/rxraft/dist/cli/main.js`)
      .replace("curl ", "curl --fail ");
    const child = new Child("sh", ["-c", exported + line], { cwd: copy.directory });
    const id = /^NODE_ID=(\w)/.exec(command)?.[1];
    if (id !== undefined) {
      nodes.set(id, child);
      return void (await lineOf(child, /the page is at/));
    }
    const { code, stderr } = await child.ended;
    if (code !== 0) throw new Error(`${command}\n${stderr}`);
  }

  async function stop(...ids: string[]): Promise<void> {
    await Promise.all(ids.map((id) => shutDown(defined(nodes.get(id)))));
  }

  async function add(id: Id, item: string): Promise<number> {
    return (await post(await copy.translate(`${URLS[id]}/orders`), { item })).status;
  }

  async function allList(...items: string[]): Promise<void> {
    for (const url of Object.values(URLS)) {
      const orders = (await (await fetch(await copy.translate(`${url}/orders`))).json()) as Order[];
      expect(orders.map(({ item }) => item)).toEqual(items);
    }
  }

  async function allVote(): Promise<void> {
    for (const url of Object.values(URLS)) await whenReady(await copy.translate(url));
  }
});
