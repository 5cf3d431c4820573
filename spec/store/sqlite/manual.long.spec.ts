import { readFileSync } from "node:fs";
import { join } from "node:path";
import { blocksOf, commandsOf, ROOT } from "../../package/docs/markdown.js";
import { lineOf, useCopyOf } from "../../package/examples/copy.js";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { type Id, type Order, post, shutDown, URLS, whenReady } from "./orders.js";
import { describeWithSqlite } from "./support.js";

const PAGE = "examples/README.md";
const RECOVERY_PAGE = "docs/operations/backup-and-recovery.md";

describeWithSqlite(`a reader of ${PAGE}`, () => {
  const nodes = new Map<string, Child>();
  afterAll(() => Promise.all([...nodes.values()].map((node) => node.kill())));
  const copy = useCopyOf("orders");
  let exported = "";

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
      .replace("npx tsx examples/orders/server.ts", `exec "${process.execPath}" server.js`)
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
