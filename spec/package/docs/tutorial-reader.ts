import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { lineOf } from "../examples/copy.js";
import { Addresses } from "./addresses.js";
import { type Command, shellCommandsOf } from "./commands.js";
import { type Block, blocksOf, patternOf, ROOT } from "./markdown.js";

const TUTORIAL = "docs/getting-started.md";
/** The tutorial shows this file before its first step, and the other pages link to that section. */
const TSCONFIG = defined(
  blocksOf(readFileSync(join(ROOT, TUTORIAL), "utf8")).find(({ note }) => note === "step: save tsconfig.json"),
).code;

/** Follows the numbered steps of a page in a project: saves and edits its files, runs its commands, and checks their output. */
export class TutorialReader {
  readonly #project: string;
  readonly #addresses = new Addresses();
  readonly #members = new Map<string, Child>();
  #isChecked = false;
  /** The `source` commands so far. They run again before each command. */
  #prelude = "";
  /** The numbered steps that are still to follow. */
  readonly unread: string[];
  /** The member whose process id the page asks for. */
  leaderId = "a";

  constructor(project: string, page = TUTORIAL) {
    this.#project = project;
    this.unread = readFileSync(join(ROOT, page), "utf8")
      .split(/^##+ /m)
      .filter((section) => /^\d/.test(section));
    writeFileSync(join(project, "tsconfig.json"), TSCONFIG);
  }

  /** Follows the next step, which must have this title. Resolves with the output of the commands that have ended. */
  async follow(title: string): Promise<string> {
    const text = defined(this.unread.shift());
    expect(text.split("\n")[0]).toContain(title);
    const blocks = blocksOf(text);
    let printed = "";
    for (const [at, block] of blocks.entries()) {
      if (block.language === "sh") {
        const output = blocks.slice(at + 1, at + 2).filter(({ language }) => language === "text");
        const step = { ...block, note: block.note.replace(/^step: .*/, "") }; // only other tests must skip it
        for (const command of shellCommandsOf({ path: title, text, blocks: [step, ...output] }))
          printed += await this.run(command);
      } else if (block.language !== "text") await this.#write(block);
    }
    return printed;
  }

  async run({ line, output }: Command): Promise<string> {
    if (/^source \S+$/.test(line)) this.#prelude += `${line} && `;
    if (line.includes("member add")) await lineOf(this.member("a"), /^problems: .*peers/); // the command ends it
    const program = /\bnode .*?(\w+)\.ts$/.exec(line)?.[1];
    if (program !== undefined) await this.#checkTypes();
    if (program === "server" || program === "monitor") {
      await this.#restartMember(line, output?.split("\n") ?? ["process \\d+ is listening"]);
      return "";
    }
    if (program === "alerts") {
      this.#members.set("alerts", await this.#start(line));
      return "";
    }
    const { code, lines, stderr } = await (await this.#start(line)).ended;
    const printed = `${lines.join("\n")}\n`;
    if (code !== 0) throw new Error(`${line}\n${printed}${stderr}`);
    // What the page shows after a kill is the output of the survivors.
    if (output !== null && !line.startsWith("kill ")) expect(printed).toMatch(patternOf(output));
    return printed;
  }

  member(id: string): Child {
    return defined(this.#members.get(id));
  }

  /** Gives each port of the tutorial a free one, also where it stands without a host. */
  async translate(text: string): Promise<string> {
    const withHosts = text.replaceAll(/(?<=PORT(?:=| \?\? ))\d+/g, "<port of 127.0.0.1:$&>");
    return (await this.#addresses.translate(withHosts)).replaceAll(/<port of [\d.]+:(\d+)>/g, "$1");
  }

  async close(): Promise<void> {
    await Promise.all([...this.#members.values()].map((member) => member.kill()));
  }

  async #write({ note, code }: Block): Promise<void> {
    const [, verb, name = ""] = defined(/^step: (save|append|edit) (\S+)$/.exec(note));
    const [path, text] = [join(this.#project, name), `${await this.translate(code)}\n`];
    if (verb === "append") appendFileSync(path, text);
    else writeFileSync(path, verb === "save" ? text : patched(readFileSync(path, "utf8"), text));
    this.#isChecked = false;
  }

  async #checkTypes(): Promise<void> {
    if (this.#isChecked) return;
    const compiler = Child.node(`${ROOT}/node_modules/typescript-7/bin/tsc`, "-p", this.#project);
    expect(await compiler.ended).toMatchObject({ code: 0, lines: [] });
    this.#isChecked = true;
  }

  async #restartMember(line: string, expectedLines: readonly string[]): Promise<void> {
    const id = /NODE_ID=(\w+)/.exec(line)?.[1] ?? "a";
    const earlier = this.#members.get(id);
    earlier?.process.kill("SIGINT");
    await earlier?.ended;
    const member = await this.#start(line);
    this.#members.set(id, member);
    for (const expected of expectedLines) await lineOf(member, new RegExp(`^${expected}$`));
  }

  async #start(line: string): Promise<Child> {
    const command = (await this.translate(line))
      .replace(/\bnode (?=.*\.ts$)/, `exec "${process.execPath}" `)
      .replace("npx rxraft", `"${process.execPath}" node_modules/rxraft/dist/cli/main.js`)
      .replace("npx esbuild", `"${ROOT}/node_modules/.bin/esbuild"`)
      .replace("<process id>", () => String(this.member(this.leaderId).process.pid));
    const env = { ...process.env, NO_COLOR: "1", PORT: undefined };
    const prelude = line.includes("--env-file") ? "" : this.#prelude; // such a command has a terminal of its own
    return new Child("bash", ["-c", prelude + command], { cwd: this.#project, env });
  }
}

function patched(source: string, diff: string): string {
  const without = (lines: RegExp): string => diff.replaceAll(lines, "").replaceAll(/^./gm, "");
  const before = without(/^\+.*\n/gm);
  expect(source).toContain(before);
  return source.replace(before, () => without(/^-.*\n/gm));
}
