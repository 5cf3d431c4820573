import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { Addresses } from "../docs/addresses.js";
import { blocksOf, commandsOf, ROOT } from "../docs/markdown.js";
import { Child } from "../support/child.js";
import { defined } from "../support/defined.js";
import { bundle } from "./bundle.js";
import { builtPackage, describeWithSqlite, scratchDirectories } from "./support.js";

const PAGE = "docs/state-on-disk.md";
const URLS = { a: "http://127.0.0.1:8501", b: "http://127.0.0.1:8502", c: "http://127.0.0.1:8503" };

describeWithSqlite(`a reader of ${PAGE}`, () => {
  const [build, emptyDirectory] = [builtPackage(), scratchDirectories()];
  const addresses = new Addresses();
  const nodes = new Map<string, Child>();
  let [script, directory, exported] = ["", "", ""];

  beforeAll(async () => {
    directory = emptyDirectory();
    script = await bundle(join(ROOT, "examples/sqlite/todos.ts"), build(), dirname(build()));
    writeFileSync(script, await addresses.translate(readFileSync(script, "utf8")));
  });
  afterAll(() => Promise.all([...nodes.values()].map((node) => node.kill())));

  it("starts the example, backs it up, replaces a node, recovers it and restores it", async () => {
    await follow("A replicated SQLite");
    await allPrint("[x] buy milk");
    expect(await add("c", "buy milk")).toBe(409);

    await follow("Back up");
    expect(await add("a", "call Ann")).toBe(200);

    await stop("b");
    await follow("Replace a node");
    await allPrint("[ ] call Ann  [x] buy milk");
    await allVote();

    await stop("a", "b", "c");
    await follow("Recover from a lost majority");
    await allVote();
    expect(await add("b", "pay rent")).toBe(200);
    await allPrint("[ ] pay rent  [ ] call Ann  [x] buy milk");

    await stop("a", "b", "c");
    await follow("Restore a backup");
    await allVote();
    expect(await add("c", "feed cat")).toBe(200);
    await allPrint("[ ] feed cat  [x] buy milk");
    await stop("a", "b", "c");
  });

  /** Runs the commands of a section, except those that set up the clone. */
  async function follow(heading: string): Promise<void> {
    const sections = readFileSync(join(ROOT, PAGE), "utf8").split(/^## /m);
    const blocks = blocksOf(defined(sections.find((section) => section.startsWith(`${heading}\n`))));
    const commands = blocks.filter(({ language }) => language === "sh").flatMap(commandsOf);
    for (const command of commands) if (!command.startsWith("npm ")) await run(command);
  }

  async function run(command: string): Promise<void> {
    if (command.startsWith("export ")) return void (exported += `${command} && `);
    const line = (await addresses.translate(command))
      .replace("npx tsx examples/sqlite/todos.ts", `exec "${process.execPath}" "${script}"`)
      .replace("npx rxraft", `"${process.execPath}" "${build()}/cli/main.js"`)
      .replace("curl ", "curl --fail ");
    const child = new Child("sh", ["-c", `cd "${directory}" && ${exported}${line}`]);
    const id = /^NODE_ID=(\w)/.exec(command)?.[1];
    if (id !== undefined) {
      nodes.set(id, child);
      return await child.printed(1);
    }
    const { code, stderr } = await child.ended;
    if (code !== 0) throw new Error(`${command}\n${stderr}`);
  }

  async function stop(...ids: string[]): Promise<void> {
    const stopping = ids.map((id) => defined(nodes.get(id)));
    for (const node of stopping) await node.printed(2); // from then on, it handles the signal
    for (const node of stopping) node.process.kill("SIGTERM");
    for (const node of stopping) expect(await node.ended).toMatchObject({ code: 0, stderr: "" });
  }

  async function add(id: keyof typeof URLS, title: string): Promise<number> {
    const request = {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ title }),
    };
    return (await fetch(await addresses.translate(`${URLS[id]}/todos`), request)).status;
  }

  /** Waits until the live query of each node has emitted this list. */
  async function allPrint(list: string): Promise<void> {
    for (const node of nodes.values()) {
      while (node.lines.at(-1) !== list) {
        if (node.process.exitCode !== null) throw new Error(`a node has ended:\n${(await node.ended).stderr}`);
        await node.printed(node.lines.length + 1);
      }
    }
  }

  /** Polls the readiness checks, as a load balancer does. A node is ready only once it votes. */
  async function allVote(): Promise<void> {
    for (const url of Object.values(URLS))
      while (!(await fetch(await addresses.translate(`${url}/raft/readyz`))).ok) await setTimeout(50);
  }
});
