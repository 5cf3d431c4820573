import { MEASURES } from "./counted/costs.js";
import type { Contestant, Results } from "./turns.js";

const besideHeader = (server: string): string[] => [
  ...["call", "callers are", "callers", "rxraft, per second", `${server}, per second`, `rxraft / ${server}`],
  ...["rxraft's p99, ms", `${server}'s p99, ms`],
];

const TABLES = {
  budgets: { title: "Budgets", header: ["workload", "measured", "budget", "verdict"] },
  counted: { title: "Counted costs of one call, on all three members", header: ["workload", "build", ...MEASURES] },
  changes: {
    title: "The largest changes of the counted costs",
    header: ["workload", "against", "change for one call", "function or statement"],
  },
  rates: { title: "Rates", header: ["workload", "system", "calls per second", "p99, ms", "first row / this row"] },
  orders: { title: "Orders, beside PostgreSQL", header: besideHeader("PostgreSQL") },
  limiter: { title: "A rate limiter, beside Redis", header: besideHeader("Redis") },
  zones: {
    title: "Three zones",
    header: ["workload", "system", "p50 / p99, ms", "first row / this row", "answered / failed calls"],
  },
  hops: { title: "Three zones on a virtual clock", header: ["system", "workload", "p50 / p99, ms", "failed calls"] },
  light: {
    title: "Light loads",
    header: ["workload", "system", "median, ms", "p99, ms", "CPU time of all servers, % of a core"],
  },
  delays: {
    title: "Slow disks and links",
    header: [
      "`dispatch` with",
      "measured sync / round trip, ms",
      "lone write on the leader / a follower, ms",
      "over the least possible",
      "1,024 callers, per second",
    ],
  },
  clients: {
    title: "Locks and remote stores",
    header: ["workload", "system", "measured"],
  },
  service: {
    title: "The orders service",
    header: [
      ...["period", "writes a second", "p50 / p99 / slowest, ms", "refusals", "until a list shows it, p50 / p99, ms"],
      ...["CPU time, % of a core", "resident, MiB of a / b / c", "heap and buffers, MiB", "disk, MiB"],
      ...["keys", "timers waiting / fired", "pipe backlog", "problems and warnings", "elections"],
    ],
  },
  checks: { title: "Checks of the orders service", header: ["check", "checked", "wrong", "verdict"] },
  growth: {
    title: "Growth",
    header: ["case", "usual size", "step", "its job is", "CPU ms, usual / ten times the size", "ratio", "grows"],
  },
  alone: { title: "rxraft alone", header: ["what", "measured"] },
} as const;

type Table = keyof typeof TABLES;
type Budget = { readonly atLeast: readonly number[] } | { readonly atMost: readonly number[] };

/** Collects the rows of a run, and writes them as Markdown. */
export class Report {
  readonly #rows: Record<Table, string[][]> = {
    budgets: [],
    counted: [],
    changes: [],
    rates: [],
    orders: [],
    limiter: [],
    zones: [],
    hops: [],
    light: [],
    delays: [],
    clients: [],
    service: [],
    checks: [],
    growth: [],
    alone: [],
  };
  readonly #notes: string[] = [];

  /** @param show gets each row and note at once, in full. */
  constructor(private readonly show: (text: string) => void) {}

  /** @param measured one value for each limit; none if a peer is missing. */
  budget(workload: string, measured: readonly number[], budget: Budget, format = numbers): void {
    const isUpper = "atMost" in budget;
    const limits = isUpper ? budget.atMost : budget.atLeast;
    const verdicts = measured.map((value, at) => {
      const limit = limits[at] ?? NaN;
      return (isUpper ? value <= limit : value >= limit) ? "met" : "**missed**";
    });
    const verdict = (new Set(verdicts).size > 1 ? verdicts.join(" / ") : verdicts[0]) ?? "not measured";
    this.row("budgets", workload, format(measured), `${isUpper ? "at most " : ""}${numbers(limits)}`, verdict);
  }

  /** Adds a row for each contestant. */
  rates(workload: string, results: Results): void {
    const [first] = results.contestants as [Contestant];
    for (const each of results.contestants)
      this.row(
        "rates",
        each === first ? workload : "",
        each.name,
        numbers(results.medians(each)),
        numbers(results.medians(each, "p99Ms")),
        each === first ? "" : numbers(results.ratios(first, each)),
      );
  }

  /** Adds a row for each contestant to the table of locks and remote stores. */
  compare<C extends Pick<Contestant, "name">>(
    workload: string,
    contestants: readonly C[],
    measured: (contestant: C) => readonly number[],
  ): void {
    for (const [at, each] of contestants.entries())
      this.row("clients", at === 0 ? workload : "", each.name, numbers(measured(each)));
  }

  figure(what: string, values: readonly number[], unit = ""): void {
    this.row("alone", what, `${numbers(values)} ${unit}`.trim());
  }

  /** For a table whose rows are read while the run goes on. */
  showHeader(table: Table): void {
    this.show(lineOf(TABLES[table].header));
  }

  row(table: Table, ...cells: string[]): void {
    this.#rows[table].push(cells);
    this.show(lineOf(cells));
  }

  /** The Markdown has only the first line. */
  note(text: string): void {
    this.#notes.push(`- ${text.split("\n")[0] ?? ""}`);
    this.show(text);
  }

  markdown(): string {
    const tables = (Object.keys(TABLES) as Table[]).flatMap((table) => {
      const [{ title, header }, rows] = [TABLES[table], this.#rows[table]];
      const lines = [lineOf(header), `|${"---|".repeat(header.length)}`, ...rows.map(lineOf)];
      return rows.length === 0 ? [] : [`## ${title}`, lines.join("\n")];
    });
    return [...(this.#notes.length === 0 ? [] : [this.#notes.join("\n")]), ...tables].join("\n\n");
  }
}

function lineOf(cells: readonly string[]): string {
  return `| ${cells.join(" | ")} |`;
}

/** `0.64 / 1.21 / 36,300`: three significant digits, and two decimals at most. */
export function numbers(values: readonly number[]): string {
  const textOf = (value: number): string =>
    Number(value.toPrecision(3)).toLocaleString("en-US", { maximumFractionDigits: 2 });
  return values.map(textOf).join(" / ") || "–";
}
