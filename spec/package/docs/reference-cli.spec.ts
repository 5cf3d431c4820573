/** docs/reference/cli.md has every command and every flag of `rxraft`, and no other. */
import { CLIENT_COMMANDS } from "../../../lib/cli/program.js";
import { EXIT } from "../../../lib/cli/terminal.js";
import { commandsBelow, flagsOf } from "./command-line.js";
import { amountOf, codeIn, ReferencePage } from "./reference-page.js";

const page = new ReferencePage("cli.md");
const commands = page.text.match(/(?<=^### rxraft ).+/gm) ?? [];
const COMMON = "Flags of all client commands";

describe("the page of commands", () => {
  it("has a section for every command, and names it in the overview", async () => {
    const all = (await commandsBelow("")).toSorted();
    const overview = page.rows("to", "Commands").flatMap((row) => codeIn(row["commands"]));
    expect(commands.toSorted()).toEqual(all);
    expect(overview.toSorted()).toEqual(all);
  });

  it.each(commands)("has exactly the flags of %s, with their defaults", async (command) => {
    const heading = `rxraft ${command}`;
    const common = CLIENT_COMMANDS.some(({ name }) => name === command) ? page.names("flag", COMMON) : [];
    const flags = await flagsOf(command);
    expect([...page.names("flag", heading), ...common].toSorted()).toEqual([...flags.keys()].toSorted());
    for (const row of page.rows("flag", heading)) {
      const inHelp = /\(default: (\d+)\)/.exec(flags.get(codeIn(row["flag"])[0] ?? "") ?? "")?.[1];
      expect([row["flag"], amountOf(row["default"])]).toEqual([row["flag"], amountOf(inHelp)]);
    }
  });

  it("has every exit code", () => {
    expect(page.rows("exit code").map((row) => Number(row["exit code"]))).toEqual(Object.values(EXIT));
  });
});
