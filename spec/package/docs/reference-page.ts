import { readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "./markdown.js";

/** A row of a table, by the headers of its columns. */
export type Row = Readonly<Record<string, string>>;

/** A page of docs/reference. */
export class ReferencePage {
  readonly text: string;

  constructor(
    private readonly name: string,
    root = ROOT,
  ) {
    this.text = readFileSync(join(root, "docs/reference", name), "utf8");
  }

  /** The rows of all tables whose first column has this header. With a heading, only up to the next heading. */
  rows(firstColumn: string, heading?: string): Row[] {
    const text = heading === undefined ? this.text : this.#section(heading);
    return (text.match(/^\|.*(\n\|.*)*/gm) ?? []).flatMap((table) => {
      const [headers = [], , ...rows] = table.split("\n").map(cellsOf);
      if (headers[0] !== firstColumn) return [];
      return rows.map((cells) => Object.fromEntries(headers.map((header, i) => [header, cells[i] ?? ""])));
    });
  }

  /** The texts between backquotes in the first column of these rows, sorted. */
  names(firstColumn: string, heading?: string): string[] {
    return this.rows(firstColumn, heading)
      .flatMap((row) => codeIn(row[firstColumn]))
      .toSorted();
  }

  /** The values in the column `default` that are amounts, by the name in the first column. */
  defaults(firstColumn: string, heading?: string): Record<string, number> {
    return Object.fromEntries(
      this.rows(firstColumn, heading).flatMap((row) => {
        const [name = ""] = codeIn(row[firstColumn]);
        const text = row["default"] ?? "";
        const amount = amountOf(text);
        if (amount === null) return [];
        if (name.endsWith("Ms") !== text.endsWith(" ms")) throw new Error(`the default of ${name} has the wrong unit`);
        return [[name, amount]];
      }),
    );
  }

  #section(heading: string): string {
    const found = this.text.split(/^#+ /m).find((section) => section.startsWith(`${heading}\n`));
    if (found === undefined) throw new Error(`${this.name} has no heading ${heading}`);
    return found;
  }
}

/** The texts between backquotes. */
export function codeIn(cell = ""): string[] {
  return [...cell.matchAll(/`([^`]+)`/g)].map((match) => match[1] ?? "");
}

/** The value of a text such as `1,000 ms` or `64 MiB`; null for any other text. */
export function amountOf(text = ""): number | null {
  const [, digits, unit = ""] = /^([\d,.]+)(?: (ms|KiB|MiB))?$/.exec(text) ?? [];
  return digits === undefined ? null : Number(digits.replaceAll(",", "")) * ({ KiB: 2 ** 10, MiB: 2 ** 20 }[unit] ?? 1);
}

function cellsOf(line: string): string[] {
  return line
    .split("|")
    .slice(1, -1)
    .map((cell) => cell.trim());
}
