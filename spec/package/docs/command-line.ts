import { runProgram, type Actions } from "../../../lib/cli/program.js";

/** The error that `rxraft` prints for these arguments; null if it accepts them. Does not run the command. */
export async function usageError(args: readonly string[]): Promise<string | null> {
  const { taken, printed } = await parsed(args);
  return taken ? null : printed;
}

/** The commands that a help lists, with their subcommands in place of a command that has some. */
export async function commandsBelow(parent: string): Promise<string[]> {
  const list = /^Commands:\n([^]*?)(\n\n|$(?![^]))/m.exec(await helpOf(parent))?.[1];
  if (list === undefined) return [parent];
  const names = (list.match(/(?<=^ {2})[\w-]+/gm) ?? []).filter((name) => name !== "help");
  return (await Promise.all(names.map((name) => commandsBelow(`${parent} ${name}`.trim())))).flat();
}

/** Each flag of a command's help, such as `--limit <keys>`, with its description. */
export async function flagsOf(command: string): Promise<Map<string, string>> {
  const flags = (await helpOf(command)).matchAll(/^ {2}(--[\w-]+(?: <.+?>)?)(.*(?:\n {3}.*)*)/gm);
  return new Map([...flags].map(([, flag = "", description = ""]) => [flag, description.replaceAll(/\s+/g, " ")]));
}

/** The help of a command such as `member add`, or with an empty text that of `rxraft`. */
async function helpOf(command: string): Promise<string> {
  return (await parsed([...wordsOf(command), "--help"])).printed;
}

/** Splits a shell command at spaces that are not in quotes. */
export function wordsOf(line: string): string[] {
  return [...line.matchAll(/(?:'[^']*'|"[^"]*"|[^\s'"])+/g)].map(([word]) =>
    word.replaceAll(/'([^']*)'|"([^"]*)"/g, "$1$2"),
  );
}

async function parsed(args: readonly string[]): Promise<{ readonly taken: boolean; readonly printed: string }> {
  let taken = false;
  let printed = "";
  const take = async (): Promise<number> => {
    taken = true;
    return 0;
  };
  const actions: Actions = {
    serve: take,
    cluster: take,
    recover: take,
    restore: take,
    import: take,
    export: take,
    client: take,
  };
  const print = (text: string): void => void (printed += text);
  await runProgram(args, "0.0.0", actions, { out: print, err: print });
  return { taken, printed };
}
