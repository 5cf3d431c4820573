import { runProgram, type Actions } from "../../../lib/cli/program.js";

/** The error that `rxraft` prints for these arguments; null if it accepts them. Does not run the command. */
export async function usageError(args: readonly string[]): Promise<string | null> {
  const { taken, printed } = await parsed(args);
  return taken ? null : printed;
}

/** The help of a command such as `member add`, or with an empty text that of `rxraft`. */
export async function helpOf(command: string): Promise<string> {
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
