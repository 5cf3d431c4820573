import type { Clock } from "../../../lib/index.js";
import { must } from "../../../lib/testing/invariants.js";
import { defined } from "../../support/defined.js";
import { type Bank, isPartOf, type Row, type Rows, type Table } from "./releases.js";
import type { World } from "./world.js";

const MAX_SUBSCRIPTION_MS = 8_000;

/** An answer of the query `lastRow`. */
interface View {
  readonly kind: "followed answer" | "stale query";
  readonly member: string;
  readonly table: Table;
  readonly row: Row | null;
  /** A call whose row must be this one, or an earlier one. */
  readonly includes: number | undefined;
}

interface Viewer {
  readonly tables: readonly Table[];
  /** Lacks a table until its subscription has an answer. */
  readonly shown: Map<Table, Row | null>;
  lastBooking?: number;
}

/**
 * Follows and checks the queries that may lag, and so are not linearizable. They show the last row of a table that only
 * grows. So a row that has never committed is missing in the end, and the rowid tells how old an answer is.
 */
export class Views {
  private readonly seen: View[] = [];
  /** The latest process of each member. */
  private readonly members = new Map<string, Viewer>();
  private readonly lastAcknowledged = new Map<Table, number>();
  private resubscribes = true;

  constructor(private readonly world: World) {}

  /** Call it when a member has opened its store. */
  followOn(bank: Bank, tables: readonly Table[], clock: Clock): void {
    this.members.set(bank.node.id, { tables, shown: new Map() });
    for (const table of tables) this.follow(bank, table, clock);
  }

  /** From now on, no new subscription hides that an old one has missed a write. */
  keepSubscriptions(): void {
    this.resubscribes = false;
  }

  /** Call it as soon as a write to these tables has resolved. */
  noteWrite(bank: Bank, tables: readonly Table[], id: number): void {
    const member = defined(this.members.get(bank.node.id));
    if (tables.includes("ledger")) member.lastBooking = id;
    for (const table of tables) {
      this.lastAcknowledged.set(table, id);
      const row = member.shown.get(table);
      if (row === undefined) continue;
      this.seen.push({ kind: "followed answer", member: bank.node.id, table, row, includes: id });
      this.world.count("own write in a followed answer");
    }
  }

  async queryStale(bank: Bank, timeoutMs: number): Promise<void> {
    const includes = defined(this.members.get(bank.node.id)).lastBooking;
    const row = await bank.query("lastRow", "ledger", { consistency: "stale", timeoutMs });
    this.seen.push({ kind: "stale query", member: bank.node.id, table: "ledger", row, includes });
    this.world.count("stale query");
  }

  /** Call it once the cluster has healed. */
  check(rows: Rows, members: readonly string[]): void {
    for (const view of this.seen) {
      const { kind, table, row } = view;
      // A migration may have added a column since.
      must(row === null || isPartOf(row, rows[table][row.rowid - 1]), `a ${kind} has only committed rows`, () =>
        textOf(view),
      );
    }
    for (const view of this.seen) {
      const { kind, table, row, includes } = view;
      const least = rows[table].find(({ id }) => id === includes)?.rowid ?? 0;
      must(
        (row?.rowid ?? 0) >= least,
        `a ${kind} includes earlier writes and answers`,
        () => `${textOf(view)}, but needs row ${least}`,
      );
    }
    for (const member of members) this.checkCaughtUp(member, rows);
  }

  private checkCaughtUp(member: string, rows: Rows): void {
    const { tables, shown } = defined(this.members.get(member));
    for (const table of tables) {
      const place = shown.get(table)?.rowid ?? 0;
      const { length } = rows[table];
      must(
        place === length,
        "a followed query catches up",
        () => `${member} shows row ${place} of ${length} in ${table}`,
      );
    }
  }

  private follow(bank: Bank, table: Table, clock: Clock): void {
    const { world } = this;
    const { shown } = defined(this.members.get(bank.node.id));
    const acknowledged = this.lastAcknowledged.get(table);
    const next = (row: Row | null): void => {
      // The first answer is linearizable, and no later one goes back.
      const includes = shown.get(table)?.id ?? acknowledged;
      this.seen.push({ kind: "followed answer", member: bank.node.id, table, row, includes });
      shown.set(table, row);
      world.count("followed answer");
    };
    const subscription = bank.follow("lastRow", table).subscribe({ next, error: world.fail });
    clock.schedule(world.dice.whole(1, MAX_SUBSCRIPTION_MS), () => {
      if (!this.resubscribes) return;
      subscription.unsubscribe();
      shown.delete(table);
      this.follow(bank, table, clock);
    });
  }
}

function textOf({ member, table, row }: View): string {
  return `${member} has shown ${row === null ? "no row" : `call ${row.id} in row ${row.rowid}`} of ${table}`;
}
