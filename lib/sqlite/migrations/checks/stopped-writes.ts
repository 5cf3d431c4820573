/** Refuses a migration, or warns of it, if a table that works would reject writes afterwards. Only trials ask. */
import { codeOf } from "../../base/driver.js";
import { definitionsOf } from "../../text/schema.js";
import type { TriedMigration } from "../../entries/effects.js";
import { failureOf } from "../../statements/recording.js";
import { type SchemaFault, schemaFaultsIn } from "./schema-faults.js";
import { hasOnlySeeds } from "./seeds.js";
import type { StatementRunner } from "../../statements/runner.js";

/** Make it before the migration runs. */
export class StoppedWrites {
  private readonly oldNames: ReadonlySet<string>;
  /** The tables that the migration may change, and all views, which may read them. */
  private readonly affected: readonly string[];
  private readonly oldFaults: ReadonlySet<string>;

  /** @param migrations all those of the program. */
  constructor(
    private readonly runner: StatementRunner,
    private readonly entry: TriedMigration,
    private readonly migrations: readonly string[],
  ) {
    const definitions = definitionsOf(runner.db);
    const text = entry.text.toLowerCase();
    this.affected = definitions
      .filter(({ type, name }) => type === "view" || text.includes(name.toLowerCase()))
      .map(({ table }) => table.toLowerCase());
    this.oldNames = new Set(definitions.map(({ name }) => name.toLowerCase()));
    this.oldFaults = new Set(schemaFaultsIn(runner.db, this.affected).map(({ key }) => key));
  }

  /**
   * Call it at the end of the trial, because it may run later migrations. Returns what to warn of, or null. A new or
   * restored cluster may be repeating a migration that an earlier release has accepted, so it refuses none.
   * @throws if the migration takes the time from a default or a trigger of a database that is in use.
   */
  check(followsRestore: boolean): string | null {
    const { runner, entry, migrations } = this;
    const found = this.newFaults();
    if (found.length === 0) return null;
    const mayRefuse =
      !followsRestore &&
      found.some(({ isRefused }) => isRefused) &&
      !hasOnlySeeds(runner, entry, migrations.slice(0, entry.schema + 1));
    const lasting = this.neverMended(found);
    const refused = lasting.find(({ isRefused }) => isRefused);
    if (mayRefuse && refused !== undefined) throw new Error(`afterwards, ${refused.message}`);
    return lasting.find(({ isWarnedOf }) => !isWarnedOf)?.message ?? null;
  }

  private newFaults(): SchemaFault[] {
    return schemaFaultsIn(this.runner.db, this.affected).filter(
      ({ key, table }) => this.oldNames.has(table.toLowerCase()) && !this.oldFaults.has(key),
    );
  }

  /** A later migration may have been written to mend this one. One that fails mends nothing, and is refused in its turn. */
  private neverMended(found: SchemaFault[]): SchemaFault[] {
    let left = found;
    for (const text of this.migrations.slice(this.entry.schema + 1)) {
      try {
        this.runner.runScript(text, this.entry);
      } catch (error) {
        if (failureOf(error) === null && codeOf(error) !== "") throw error;
        break;
      }
      const keys = new Set(this.newFaults().map(({ key }) => key));
      left = left.filter(({ key }) => keys.has(key));
      if (left.length === 0) break;
    }
    return left;
  }
}
