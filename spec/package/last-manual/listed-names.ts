import { codeIn, ReferencePage } from "../docs/reference-page.js";
import { type KindOfName, pathOf } from "./cases.js";
import { fieldsIn } from "./fields.js";
import { MANUAL_ROOT, readManual } from "./manual.js";

/** The heading of the flags that all client commands share. */
export const COMMON_FLAGS = "Flags of all client commands";

/** The names that the last release's manual lists, by their kind. */
export function listedNames(): Record<KindOfName, string[]> {
  const [cli, errors, metrics] = [page("cli.md"), page("errors.md"), page("metrics.md")];
  return {
    export: exportsInManual(),
    option: [...options(), ...limits()],
    command: commands(cli),
    "exit code": cli.rows("exit code").map((row) => row["exit code"] ?? ""),
    route: page("http.md").names("request"),
    ...fieldsIn(page("events.md").text, page("metrics-value.md").text),
    error: [
      ...errors.rows("thrown").map(({ thrown, code }) => pathOf(...codeIn(thrown), ...codeIn(code))),
      ...errors.names("`reason`").map((reason) => pathOf("JobError", "reason", reason)),
    ],
    warning: errors.names("code"),
    problem: page("problems.md").text.match(/(?<=^### )\w+/gm) ?? [],
    series: metrics.names("name"),
    span: metrics.names("span"),
  };
}

function page(name: string): ReferencePage {
  return new ReferencePage(name, MANUAL_ROOT);
}

/** The entry points, and all that a code block imports, even if the block is no whole program. */
function exportsInManual(): string[] {
  const code = readManual().flatMap(({ blocks }) => blocks.map((block) => block.code));
  const imports = [...code.join("\n").matchAll(/^import (?:type )?\{([^}]+)\} from ["'](rxraft[\w/]*)["']/gm)];
  return [
    ...page("options.md").names("import"),
    ...imports.flatMap(([, list = "", entryPoint = ""]) =>
      (list.replaceAll(/\btype | as \w+/g, "").match(/\w+/g) ?? []).map((name) => pathOf(entryPoint, name)),
    ),
  ];
}

/** An option belongs to the function in its column `of`, or else to its heading. */
function options(): string[] {
  const reference = page("options.md");
  return headingsOf(reference).flatMap((heading) =>
    reference
      .rows("option", heading)
      .flatMap(({ option, of }) => codeIn(option).map((name) => pathOf(codeIn(of)[0] ?? heading, name))),
  );
}

function limits(): string[] {
  const reference = page("limits.md");
  return headingsOf(reference).flatMap((heading) =>
    reference.names("in `limits`", heading).map((name) => pathOf(`limits of ${heading}`, name)),
  );
}

function commands(cli: ReferencePage): string[] {
  const flagsUnder = (heading: string): string[] => cli.names("flag", heading).map(withoutValue);
  return [
    ...(cli.text.match(/(?<=^### rxraft ).+/gm) ?? []).flatMap((command) => [
      command,
      ...flagsUnder(`rxraft ${command}`).map((flag) => pathOf(command, flag)),
    ]),
    ...flagsUnder(COMMON_FLAGS).map((flag) => pathOf(COMMON_FLAGS, flag)),
  ];
}

/** Turns `--limit <count>` into `--limit`. */
export function withoutValue(flag: string): string {
  return flag.replace(/ .*/, "");
}

function headingsOf({ text }: ReferencePage): string[] {
  return text.match(/(?<=^#+ ).+/gm) ?? [];
}
