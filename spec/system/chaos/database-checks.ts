import { isDeepStrictEqual } from "node:util";
import type { Drawn, Tickets } from "./store-checks.js";

/** A row of the database. The random `code` tells the committed run of a transaction from its other runs. */
export interface TicketRow extends Drawn {
  readonly drawer: string;
  readonly code: string;
}

/** The fields of a pipe's value that are checked. */
export interface Piped {
  readonly id: string;
  readonly origin: string;
  readonly reason?: string | undefined;
  readonly value?: TicketRow | undefined;
}

/** The rows in the form that the `TicketLedger` checks. */
export function drawsIn(rows: readonly TicketRow[]): Pick<Tickets, "draws"> {
  const draws: Record<string, number> = {};
  for (const { drawer } of rows) draws[drawer] = (draws[drawer] ?? 0) + 1;
  return { draws };
}

/**
 * All members have the same rows, numbered from 1, and among them every row that a call has returned.
 * @param tables the final rows of each node, by ticket.
 */
export function* rowProblems(
  tables: ReadonlyMap<string, readonly TicketRow[]>,
  returned: readonly TicketRow[],
): Generator<string> {
  const [[firstNode, firstRows] = ["", []]] = tables;
  for (const [node, rows] of tables) {
    const misplaced = rows.findIndex(({ ticket }, at) => ticket !== at + 1);
    if (misplaced >= 0) yield `row ${misplaced + 1} of node ${node} is ${show(rows[misplaced])}`;
    const lost = returned.find((row) => !isDeepStrictEqual(row, rows[row.ticket - 1]));
    if (lost) yield `a call has returned ${show(lost)}, but node ${node} has ${show(rows[lost.ticket - 1])}`;
    const at = firstDifference(rows, firstRows);
    if (at !== null) yield `node ${node} has ${show(rows[at])} where node ${firstNode} has ${show(firstRows[at])}`;
  }
}

/** Apart from repeats, the pipe delivers its start and then exactly the committed rows, in their order. */
export function* pipeProblems(deliveries: readonly Piped[], rows: readonly TicketRow[]): Generator<string> {
  const byId = new Map<string, Piped>();
  for (const piped of deliveries) {
    const first = byId.get(piped.id);
    if (first === undefined) byId.set(piped.id, piped);
    else if (!isDeepStrictEqual(piped, first)) yield `the pipe has repeated ${show(first)} as ${show(piped)}`;
  }
  // The pipe may start before or after the migration.
  const values = [...byId.values()].filter(({ origin }) => origin !== "migration");
  const wanted = ["start", ...rows];
  const found = values.map(({ reason, value }) => reason ?? value);
  const at = firstDifference(found, wanted);
  if (at !== null) yield `the pipe has delivered ${show(values[at])} in place of ${show(wanted[at])}`;
}

function firstDifference(one: readonly unknown[], other: readonly unknown[]): number | null {
  const common = Math.min(one.length, other.length);
  for (let at = 0; at < common; at += 1) if (!isDeepStrictEqual(one[at], other[at])) return at;
  return one.length === other.length ? null : common;
}

function show(value: unknown): string {
  return value === undefined ? "nothing" : JSON.stringify(value);
}
